// The session of ../../expected-secure.txt with clientv3, etcd's own client.
//
// Arguments: the address, and the CA file for the server's certificate.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// must returns the value of a call that cannot fail here.
func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func connect(password string) (*clientv3.Client, error) {
	authorities := x509.NewCertPool()
	if !authorities.AppendCertsFromPEM(must(os.ReadFile(os.Args[2]))) {
		log.Fatal("no certificate is in ", os.Args[2])
	}
	return clientv3.New(clientv3.Config{
		Endpoints:   []string{"https://" + os.Args[1]},
		TLS:         &tls.Config{RootCAs: authorities},
		Username:    "ada",
		Password:    password,
		DialTimeout: 10 * time.Second,
	})
}

// text returns the server's error message, as the client reports it.
func text(err error) string {
	var known rpctypes.EtcdError
	if !errors.As(err, &known) {
		log.Fatal("not one of etcd's errors: ", err)
	}
	return known.Error()
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	client := must(connect("wonder"))
	must(client.Put(ctx, "a/1", "one"))
	fmt.Printf("logged in: a/1 is %s\n", value(ctx, client))

	_, err := client.Get(ctx, "b")
	fmt.Println("denied key:", text(err))
	_, err = connect("wander")
	fmt.Println("wrong password:", text(err))

	time.Sleep(4 * time.Second)
	fmt.Printf("token has ended: a/1 is %s\n", value(ctx, client))

	watchThroughRestart(ctx, client)
	if err := client.Close(); err != nil {
		log.Fatal(err)
	}
	fmt.Println("closed")
}

func value(ctx context.Context, client *clientv3.Client) []byte {
	return must(client.Get(ctx, "a/1")).Kvs[0].Value
}

func watchThroughRestart(ctx context.Context, client *clientv3.Client) {
	// Without a revision, clientv3 repeats the last event when it reconnects.
	next := must(client.Get(ctx, "a/1")).Header.Revision + 1
	watch := client.Watch(ctx, "a/",
		clientv3.WithPrefix(), clientv3.WithRev(next), clientv3.WithCreatedNotify())
	if created := <-watch; !created.Created {
		log.Fatal("the watch did not begin: ", created.Err())
	}
	fmt.Println("watching")
	var line string
	must(fmt.Scanln(&line))

	// clientv3 does not retry a put: it cannot know whether the server has applied it.
	for {
		_, err := client.Put(ctx, "a/2", "two")
		if err == nil {
			break
		}
		if ctx.Err() != nil {
			log.Fatal("the server has not come back: ", err)
		}
		time.Sleep(50 * time.Millisecond)
	}
	answer := <-watch
	if answer.Err() != nil || len(answer.Events) == 0 {
		log.Fatal("the watch has ended: ", answer.Err())
	}
	kv := answer.Events[0].Kv
	fmt.Printf("watch: %s is %s\n", kv.Key, kv.Value)
}
