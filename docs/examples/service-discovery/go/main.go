// Registers this instance of a service, and prints all instances whenever they change.
package main

import (
	"context"
	"fmt"
	"log"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const prefix = "/services/web/"

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: discovery ENDPOINTS NAME ADDRESS")
	}
	log.Fatal(run(os.Args[1], os.Args[2], os.Args[3]))
}

func run(endpoints, name, address string) error {
	config := clientv3.Config{Endpoints: strings.Split(endpoints, ",")}
	client, err := clientv3.New(config)
	if err != nil {
		return err
	}
	// Without a deadline, a call waits until the client has connected.
	first, cancelFirst := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancelFirst()
	lease, err := client.Grant(first, 5)
	if err != nil {
		return fmt.Errorf("cannot get a lease from %s: %w", endpoints, err)
	}
	// A session renews its lease, so the key disappears at most 5 s after this process ends.
	session, err := concurrency.NewSession(client, concurrency.WithLease(lease.ID))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(context.Background()))
	go func() { <-session.Done(); cancel() }()
	if _, err := client.Put(ctx, prefix+name, address, clientv3.WithLease(session.Lease())); err != nil {
		return err
	}

	// The watch starts right after the revision of the list, so it misses no change.
	list, err := client.Get(ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	instances := map[string]string{}
	for _, kv := range list.Kvs {
		instances[string(kv.Key)] = string(kv.Value)
	}
	show(instances)
	next := clientv3.WithRev(list.Header.Revision + 1)
	for response := range client.Watch(ctx, prefix, clientv3.WithPrefix(), next) {
		if err := response.Err(); err != nil {
			return err
		}
		for _, event := range response.Events {
			if event.Type == clientv3.EventTypePut {
				instances[string(event.Kv.Key)] = string(event.Kv.Value)
			} else {
				delete(instances, string(event.Kv.Key))
			}
		}
		show(instances)
	}
	return fmt.Errorf("the lease of %s has expired; start it again", name)
}

func show(instances map[string]string) {
	fmt.Println("instances:", strings.Join(slices.Sorted(maps.Values(instances)), " "))
}
