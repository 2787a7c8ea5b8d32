//! Options for operating a member: HTTP access, compaction, backup, logging, monitoring,
//! maintenance and authentication.

use super::{Field, Kind, OptionSpec, option};

const HTTP: &str = "HTTP";
const COMPACTION: &str = "Compaction";
const ARCHIVE: &str = "Continuous backup";
const LOGGING: &str = "Logging";
const METRICS: &str = "Metrics, profiling and tracing";
const MAINTENANCE: &str = "Maintenance";
const AUTHENTICATION: &str = "Authentication";
const PROCESS: &str = "Process";

pub(super) const OPTIONS: &[OptionSpec] = &[
    option(
        HTTP,
        "cors",
        Field::List(|c| &mut c.cors),
        "",
        "Origins that may make cross-origin (CORS) requests, such as https://example.com. '*' \
         allows all.",
    ),
    option(
        HTTP,
        "host-whitelist",
        Field::List(|c| &mut c.host_whitelist),
        "",
        "Host names to accept in the Host header of HTTP requests without TLS, as protection \
         against DNS rebinding. '*' allows all. By default, browsers must use an IP address, \
         localhost or an advertised name, and other clients may use any.",
    ),
    option(
        HTTP,
        "enable-grpc-gateway",
        Field::Bool(|c| &mut c.json_gateway),
        "true",
        "Serve the JSON gateway to the gRPC API under /v3/.",
    ),
    option(
        COMPACTION,
        "auto-compaction-mode",
        Field::Custom(Kind::Text),
        "periodic",
        "How to interpret --auto-compaction-retention: 'periodic' for a time span, or 'revision' \
         for a number of revisions.",
    )
    .reloaded(),
    option(
        COMPACTION,
        "auto-compaction-retention",
        Field::Custom(Kind::Text),
        "0",
        "How much history automatic compaction keeps: a duration or a number of hours in periodic \
         mode, a number of revisions in revision mode. 0 disables automatic compaction.",
    )
    .reloaded(),
    option(
        COMPACTION,
        "compaction-batch-limit",
        Field::Number(Kind::Count, |c| &mut c.member.compaction_batch),
        "0",
        "Maximum number of revisions in one compaction batch, rounded up to whole pages. 0 lets \
         revd choose.",
    ),
    option(
        COMPACTION,
        "compaction-sleep-interval",
        Field::Duration(|c| &mut c.reloadable.compaction_pause),
        "0s",
        "Pause between compaction batches. 0 lets revd choose.",
    )
    .reloaded(),
    option(
        ARCHIVE,
        "archive-url",
        Field::Custom(Kind::Text),
        "",
        "Where to archive all changes: file:///DIRECTORY, or s3://BUCKET/PREFIX with the optional \
         parameters endpoint and region. S3 credentials come from the usual AWS variables. Use \
         the same URL on all members.",
    )
    .revd_only(),
    option(
        ARCHIVE,
        "archive-key-file",
        Field::Custom(Kind::Text),
        "",
        "File with the keys that encrypt the archive, one per line, such as the output of \
         'openssl rand -hex 32'. The first key encrypts new files.",
    )
    .revd_only(),
    option(
        ARCHIVE,
        "archive-retention",
        Field::Custom(Kind::Text),
        "7d",
        "For how long past states stay restorable, such as 36h or 30d.",
    )
    .revd_only(),
    option(
        LOGGING,
        "logger",
        Field::Custom(Kind::Text),
        "zap",
        "Accepted for compatibility with etcd. 'zap' is the only logger, and 'capnslog' is treated \
         as 'zap'.",
    ),
    option(
        LOGGING,
        "log-level",
        Field::Custom(Kind::LogLevel),
        "info",
        "Minimum level to log: debug, info, warn, error, panic or fatal.",
    )
    .reloaded(),
    option(
        LOGGING,
        "warning-apply-duration",
        Field::Duration(|c| &mut c.member.warning_apply),
        "100ms",
        "Log a warning if applying entries or reading a range takes longer than this.",
    ),
    option(
        LOGGING,
        "warning-unary-request-duration",
        Field::Duration(|c| &mut c.warning_request),
        "300ms",
        "Log a warning if a Range, Put, DeleteRange or Txn request takes longer than this. 0 means \
         300ms.",
    ),
    option(
        LOGGING,
        "log-outputs",
        Field::Custom(Kind::List),
        "default",
        "Where to write log lines: any of stderr, stdout, systemd/journal and file paths. \
         'default' means stderr.",
    ),
    option(
        LOGGING,
        "enable-log-rotation",
        Field::Custom(Kind::Bool),
        "false",
        "Rotate the log file as configured by --log-rotation-config-json. --log-outputs must \
         contain exactly one file.",
    ),
    option(
        LOGGING,
        "log-rotation-config-json",
        Field::Custom(Kind::Text),
        "",
        "Log rotation settings as a JSON object: maxsize (in MiB, default 100), maxage (in days), \
         maxbackups, localtime and compress. By default, rotated files are kept forever and not \
         compressed.",
    ),
    option(
        LOGGING,
        "log-format",
        Field::Custom(Kind::Text),
        "json",
        "Format of log lines: 'json' or 'console'.",
    ),
    option(
        METRICS,
        "metrics",
        Field::Custom(Kind::Text),
        "basic",
        "Level of detail for metrics: 'basic', or 'extensive' to add gRPC latency histograms.",
    ),
    option(
        METRICS,
        "enable-pprof",
        Field::Bool(|c| &mut c.profiling),
        "false",
        "Serve profiles of the process under /debug/pprof on the client listeners.",
    ),
    option(
        METRICS,
        "enable-distributed-tracing",
        Field::Custom(Kind::Bool),
        "false",
        "Export request traces to an OpenTelemetry collector, using OTLP over gRPC.",
    ),
    option(
        METRICS,
        "distributed-tracing-address",
        Field::Custom(Kind::Text),
        "localhost:4317",
        "Address of the OpenTelemetry collector, as host:port.",
    ),
    option(
        METRICS,
        "distributed-tracing-service-name",
        Field::Custom(Kind::Text),
        "etcd",
        "Service name in exported traces.",
    ),
    option(
        METRICS,
        "distributed-tracing-instance-id",
        Field::Custom(Kind::Text),
        "",
        "Service instance ID in exported traces, which identifies this member.",
    ),
    option(
        METRICS,
        "distributed-tracing-sampling-rate",
        Field::Custom(Kind::Count),
        "0",
        "Requests to sample per million. A traceparent header from the client takes precedence.",
    ),
    option(
        MAINTENANCE,
        "watch-progress-notify-interval",
        Field::Duration(|c| &mut c.watch_progress_interval),
        "10m0s",
        "Time without events after which a watch that requested progress notifications gets one. 0 \
         means 10m; the minimum is 100ms.",
    ),
    option(
        MAINTENANCE,
        "corrupt-check-time",
        Field::Duration(|c| &mut c.member.comparison_interval),
        "1m0s",
        "Time between corruption checks, which compare this member's state hash with those of its \
         peers. 0 means 1m.",
    ),
    option(
        MAINTENANCE,
        "compact-hash-check-time",
        Field::Custom(Kind::Duration),
        "",
        "If set and shorter than --corrupt-check-time, the corruption checks run at this interval \
         instead.",
    ),
    option(
        MAINTENANCE,
        "memory-mlock",
        Field::Custom(Kind::Bool),
        "false",
        "Lock the process's memory, including database pages, so that it is never paged out. Linux \
         only; requires CAP_IPC_LOCK or an unlimited RLIMIT_MEMLOCK.",
    ),
    option(
        MAINTENANCE,
        "unsafe-no-fsync",
        Field::Bool(|c| &mut c.member.without_sync),
        "false",
        "Do not sync writes to disk. A power failure or a kernel crash then loses data, so use \
         this only for tests.",
    ),
    option(
        AUTHENTICATION,
        "auth-token",
        Field::Text(|c| &mut c.auth.token),
        "simple",
        "Type of auth tokens: 'simple', or 'jwt' with its options, such as \
         jwt,sign-method=RS256,priv-key=/etc/key.pem.",
    ),
    option(
        AUTHENTICATION,
        "auth-token-ttl",
        Field::Number(Kind::Count, |c| &mut c.auth.token_ttl),
        "300",
        "Lifetime of an auth token, in seconds. For a simple token, each use restarts the \
         lifetime.",
    ),
    option(
        AUTHENTICATION,
        "bcrypt-cost",
        Field::Number(Kind::Count, |c| &mut c.auth.bcrypt_cost),
        "10",
        "bcrypt cost for hashing passwords, from 4 to 31. Each increment doubles the hashing \
         time. A value outside this range means 10.",
    ),
    option(
        AUTHENTICATION,
        "root-password-file",
        Field::Custom(Kind::Text),
        "",
        "File with the password of the user root. If authentication is off, the member enables it \
         with this password before it admits clients, and rejects requests to disable it.",
    )
    .revd_only(),
    option(
        PROCESS,
        "config-file",
        Field::Custom(Kind::Text),
        "",
        "YAML or JSON configuration file. If set, the other configuration flags and all ETCD_* \
         variables are ignored.",
    ),
    option(
        PROCESS,
        "runtime-config-file",
        Field::Custom(Kind::Text),
        "",
        "YAML or JSON file with settings that need no restart. They override all other sources, \
         and the member adopts a change of the file by itself.",
    )
    .revd_only(),
    option(
        PROCESS,
        "check-config",
        Field::Custom(Kind::Bool),
        "false",
        "Validate the configuration, print the effective value and the origin of each option, and \
         exit.",
    )
    .revd_only(),
    option(PROCESS, "version", Field::Custom(Kind::Bool), "false", "Print the version and exit."),
];
