// The session of ../expected.txt with clientv3, etcd's own client.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/status"
)

const calls = 3000

// must returns the value of a call that cannot fail here.
func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	client := must(clientv3.New(clientv3.Config{Endpoints: []string{os.Args[1]}}))
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, step := range []func(context.Context, *clientv3.Client){
		values, transaction, watches, lease, failures, compressed,
	} {
		step(ctx, client)
	}
	if err := client.Close(); err != nil {
		log.Fatal(err)
	}
	fmt.Println("closed")
}

func values(ctx context.Context, client *clientv3.Client) {
	put := must(client.Put(ctx, "greeting", "hello"))
	fmt.Println("put: revision", put.Header.Revision)
	kv := must(client.Get(ctx, "greeting")).Kvs[0]
	fmt.Printf("get: %s, version %d, revision %d\n", kv.Value, kv.Version, kv.ModRevision)

	large := make([]byte, 1_000_000)
	for i := range large {
		large[i] = byte(i % 251)
	}
	must(client.Put(ctx, "large", string(large)))
	came := must(client.Get(ctx, "large")).Kvs[0].Value
	if !bytes.Equal(came, large) {
		log.Fatal("another value came back")
	}
	fmt.Println("large value:", len(came), "bytes came back")
}

func transaction(ctx context.Context, client *clientv3.Client) {
	txn := must(client.Txn(ctx).
		If(clientv3.Compare(clientv3.Value("greeting"), "=", "hello")).
		Then(clientv3.OpGet("greeting"), clientv3.OpPut("greeting", "goodbye")).
		Commit())
	if !txn.Succeeded {
		log.Fatal("the comparison has failed")
	}
	was := txn.Responses[0].GetResponseRange().Kvs[0].Value
	fmt.Printf("transaction: succeeded at revision %d, greeting was %s\n", txn.Header.Revision, was)
}

func callsAtOnce(ctx context.Context, client *clientv3.Client) {
	value := strings.Repeat("v", 1000)
	revisions := make(chan int64, calls)
	var group sync.WaitGroup
	for i := range calls {
		group.Go(func() {
			put := must(client.Put(ctx, fmt.Sprintf("many/%04d", i), value))
			revisions <- put.Header.Revision
		})
	}
	group.Wait()
	close(revisions)
	seen := map[int64]bool{}
	first, last := <-revisions, int64(0)
	seen[first] = true
	for revision := range revisions {
		seen[revision] = true
		first, last = min(first, revision), max(last, revision)
	}
	fmt.Printf("calls at once: %d puts, revisions %d to %d\n", len(seen), first, last)

	kvs := must(client.Get(ctx, "many/", clientv3.WithPrefix())).Kvs
	size := 0
	for i, kv := range kvs {
		if string(kv.Key) != fmt.Sprintf("many/%04d", i) {
			log.Fatalf("%s came at place %d", kv.Key, i)
		}
		size += len(kv.Value)
	}
	fmt.Printf("range: %d keys in order, %d bytes\n", len(kvs), size)
}

// events waits for the given number of events of a watch, and describes them.
func events(watch clientv3.WatchChan, count int) string {
	var names []string
	for len(names) < count {
		answer, isOpen := <-watch
		if !isOpen || answer.Err() != nil {
			log.Fatal("the watch has ended: ", answer.Err())
		}
		for _, event := range answer.Events {
			key := strings.TrimPrefix(string(event.Kv.Key), "watched/")
			if event.Type == clientv3.EventTypeDelete {
				names = append(names, "delete "+key)
			} else {
				names = append(names, "put "+key+" "+string(event.Kv.Value))
			}
		}
	}
	return strings.Join(names, ", ")
}

func watches(ctx context.Context, client *clientv3.Client) {
	watchCtx, cancel := context.WithCancel(ctx)
	watch := client.Watch(watchCtx, "watched/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	other := client.Watch(ctx, "watched/c", clientv3.WithCreatedNotify())
	if created := <-watch; !created.Created {
		log.Fatal("the watch did not begin: ", created)
	}
	// The watch stays open during these calls.
	callsAtOnce(ctx, client)
	must(client.Put(ctx, "watched/a", "1"))
	must(client.Put(ctx, "watched/b", "2"))
	must(client.Delete(ctx, "watched/a"))
	fmt.Println("watch:", events(watch, 3))

	cancel()
	for answer := range watch {
		log.Fatal("an answer came after the end: ", answer)
	}
	must(client.Put(ctx, "watched/c", "3"))
	fmt.Println("cancelled watch: ended; another one saw", events(other, 1))
}

func lease(ctx context.Context, client *clientv3.Client) {
	granted := must(client.Grant(ctx, 9))
	must(client.Put(ctx, "leased", "for a while", clientv3.WithLease(granted.ID)))
	kept := must(client.KeepAlive(ctx, granted.ID))
	first, second := <-kept, <-kept
	must(client.Revoke(ctx, granted.ID))
	left := must(client.Get(ctx, "leased")).Count
	fmt.Printf("lease: %d seconds, kept alive with %d and %d, revoked, %d keys left\n",
		granted.TTL, first.TTL, second.TTL, left)
}

func failures(ctx context.Context, client *clientv3.Client) {
	_, future := client.Get(ctx, "greeting", clientv3.WithRev(1_000_000))
	_, missing := client.Revoke(ctx, 12345)
	for _, err := range []error{future, missing} {
		var known rpctypes.EtcdError
		if !errors.As(err, &known) {
			log.Fatal("not one of etcd's errors: ", err)
		}
		fmt.Println("error:", int(known.Code()), known)
	}

	// clientv3 keeps a watch beyond the deadline of one caller; the generated class does not.
	short, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
	defer cancel()
	watch := must(pb.NewWatchClient(client.ActiveConnection()).Watch(short))
	_, err := watch.Recv()
	fmt.Println("deadline:", int(status.Code(err)))
}

func compressed(ctx context.Context, client *clientv3.Client) {
	value := bytes.Repeat([]byte("again "), 100_000)[:100_000]
	kv := pb.NewKVClient(client.ActiveConnection())
	put := &pb.PutRequest{Key: []byte("packed"), Value: value}
	must(kv.Put(ctx, put, grpc.UseCompressor(gzip.Name)))
	came := must(client.Get(ctx, "packed")).Kvs[0].Value
	if !bytes.Equal(came, value) {
		log.Fatal("another value came back")
	}
	fmt.Println("compressed:", len(came), "bytes came back")
}
