// Command robustness runs the traffic of etcd's robustness tests against a new cluster, and
// validates the recorded history with etcd's model.
//
// The caller, node/tests/system/robustness, injects a fault after the log line "ready for faults",
// and sends SIGUSR1 when the fault has ended. The last line of the output is the result.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/traffic"
)

const (
	// These only end a round that hangs, so they allow for an overloaded machine.
	trafficTimeout    = 3 * time.Minute
	validationTimeout = 2 * time.Minute
)

var (
	memberURLs  = flag.String("members", "", "the members' client URLs, separated by commas")
	proxyURL    = flag.String("proxy", "", "a gRPC proxy, which then receives the traffic")
	burstURL    = flag.String("bursts", "", "the leader, to send it a load that it batches")
	trafficName = flag.String("traffic", "etcd-put", "the mix of requests")
	caFile      = flag.String("cacert", "", "the CA certificate, for TLS")
	certFile    = flag.String("cert", "", "the client certificate")
	keyFile     = flag.String("key", "", "the key of the client certificate")
	hasUsers    = flag.Bool("users", false, "enable authentication, and log in")
	reportDir   = flag.String("report", "report", "the directory that a failed round replaces")
)

var mixes = map[string]traffic.Traffic{
	"etcd-put":                 traffic.EtcdPut,
	"etcd-put-delete-lease":    traffic.EtcdPutDeleteLease,
	"kubernetes":               traffic.Kubernetes,
	"kubernetes-create-delete": traffic.KubernetesCreateDelete,
}

func main() {
	flag.DurationVar(&traffic.RequestTimeout, "timeout", 20*time.Second, "the timeout of a call")
	flag.Parse()
	log.SetFlags(log.Lmicroseconds | log.LUTC)
	// The caller waits for the exit, even if a client ignores its context.
	time.AfterFunc(trafficTimeout+2*validationTimeout, func() { log.Fatal("the checker hangs") })
	summary, err := run()
	if err != nil {
		fmt.Printf("%q\n", err)
		os.Exit(1)
	}
	fmt.Println(summary)
}

func run() (string, error) {
	mix := mixes[*trafficName]
	if mix == nil || *memberURLs == "" {
		return "", errors.New("-members is missing, or -traffic is unknown")
	}
	ctx, cancel := context.WithTimeout(context.Background(), trafficTimeout)
	defer cancel()
	faults, stop := signal.NotifyContext(ctx, syscall.SIGUSR1)
	defer stop()

	round := newRound(mix)
	err := round.run(ctx, faults.Done())
	cancel()
	reports := round.reports()
	if err == nil {
		err = check(reports, mix)
	}
	if err != nil {
		return "", errors.Join(err, save(reports, mix))
	}
	return count(reports).String(), nil
}
