"""Writes to one PostgreSQL server whenever that is a primary.

Argument: its port. Each acknowledged write is a line: the time, which is the same clock for all
writers, and the timeline. Each promotion begins a new timeline.
"""

import sys
import time

import psycopg2

PAUSE = 0.02


def write(connection):
    cursor = connection.cursor()
    while True:
        cursor.execute("SELECT pg_is_in_recovery()")
        if not cursor.fetchone()[0]:
            cursor.execute("CREATE TABLE IF NOT EXISTS written (at timestamptz DEFAULT now())")
            cursor.execute(
                "INSERT INTO written DEFAULT VALUES RETURNING pg_walfile_name(pg_current_wal_lsn())"
            )
            # The name of a WAL segment starts with its timeline.
            timeline = int(cursor.fetchone()[0][:8], 16)
            print(time.monotonic(), timeline, flush=True)
        time.sleep(PAUSE)


def main():
    while True:
        try:
            connection = psycopg2.connect(
                host="127.0.0.1", port=sys.argv[1], user="postgres", connect_timeout=2
            )
            connection.autocommit = True
            write(connection)
        except psycopg2.Error as error:
            print(error, file=sys.stderr, flush=True)
        time.sleep(PAUSE)


main()
