package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.uber.org/zap"
	"golang.org/x/time/rate"
)

const (
	callsPerSecond   = 150
	compactionPeriod = 500 * time.Millisecond
	putInterval      = 100 * time.Millisecond

	// The progress before the fault and after it: puts through each member, and revisions that
	// etcd's traffic has written.
	progressPuts      = 5
	progressRevisions = 50

	// A leader batches from 400 proposals/s on, if 20% to 80% of them arrive while another is
	// uncommitted. Bursts that do not overlap keep that share whatever the speed of the disk.
	burstPuts     = 4
	burstInterval = 8 * time.Millisecond

	// The prefix of the keys that are not part of etcd's traffic.
	ownPrefix = "writer/"
)

type member struct {
	url             string
	puts            atomic.Int64
	watchedRevision atomic.Int64
}

type round struct {
	mix     traffic.Traffic
	urls    []string
	members []*member
	clients *client.ClientSet
	// Closing finish ends the traffic loops. The watches of all keys end with their context.
	finish         chan struct{}
	loops, watches sync.WaitGroup
	// The highest revision of any watch of all keys, and how many etcd's traffic has written.
	watchedRevision, trafficRevisions atomic.Int64
	compactions                       atomic.Int64
}

func newRound(mix traffic.Traffic) *round {
	r := &round{mix: mix, urls: strings.Split(*memberURLs, ","), finish: make(chan struct{})}
	r.clients = client.NewSet(identity.NewIDProvider(), time.Now())
	r.watchedRevision.Store(firstRevision - 1)
	log.Print("time 0 of the history")
	for _, url := range r.urls {
		r.members = append(r.members, &member{url: url})
	}
	return r
}

func (r *round) run(ctx context.Context, faultsEnded <-chan struct{}) error {
	if *hasUsers {
		if err := enableAuth(ctx, r.urls); err != nil {
			return fmt.Errorf("cannot enable authentication: %w", err)
		}
	}
	c, err := r.connect(ctx, user, r.urls...)
	if err != nil {
		return fmt.Errorf("cannot connect: %w", err)
	}
	// The model requires a history that begins with a read at revision 1.
	if err := retry(ctx, func() error { return errorOf(c.Get(ctx, ownPrefix)) }); err != nil {
		return fmt.Errorf("the first read failed: %w", err)
	}
	if err := cmp.Or(r.startClients(ctx), r.startBursts(ctx)); err != nil {
		return fmt.Errorf("cannot connect: %w", err)
	}
	if err := r.waitForProgress(ctx); err != nil {
		return fmt.Errorf("too little traffic before the fault: %w", err)
	}
	log.Print("ready for faults")
	<-faultsEnded
	log.Print("the fault has ended")
	if err := r.waitForProgress(ctx); err != nil {
		return fmt.Errorf("too little traffic after the fault: %w", err)
	}
	close(r.finish)
	r.loops.Wait()
	return r.drainWatches(ctx, c)
}

// reports may be called once the context of run has ended.
func (r *round) reports() []report.ClientReport {
	r.loops.Wait()
	r.watches.Wait()
	return r.clients.Reports()
}

func (r *round) startClients(ctx context.Context) (err error) {
	type recorder = *client.RecordingClient
	start := func(group *sync.WaitGroup, loop func(recorder), urls ...string) {
		c, dialErr := r.connect(ctx, user, urls...)
		if err = cmp.Or(err, dialErr); err == nil {
			group.Go(func() { loop(c) })
		}
	}
	calls := traffic.RunTrafficLoopParam{
		QPSLimiter:                         rate.NewLimiter(callsPerSecond, callsPerSecond/5),
		IDs:                                r.clients.IdentityProvider(),
		LeaseIDStorage:                     identity.NewLeaseIDStorage(),
		NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(3),
		KeyStore:                           traffic.NewKeyStore(10, "key"),
		Storage:                            traffic.NewKubernetesStorage(),
		Finish:                             r.finish,
	}
	// At this rate of writes, etcd's default offsets are mostly compacted or never reached.
	offsets := traffic.Watch{RevisionOffsetRange: traffic.Range{Min: -40, Max: 10}}
	watches := traffic.RunWatchLoopParam{
		Config: offsets, QPSLimiter: calls.QPSLimiter, KeyStore: calls.KeyStore,
		Storage: calls.Storage, Finish: r.finish, Logger: zap.NewNop(),
	}
	startMix := func(urls ...string) {
		for range 2 {
			start(&r.loops, func(c recorder) { r.mix.RunKeyValueLoop(ctx, c, calls) }, urls...)
		}
		start(&r.loops, func(c recorder) { r.mix.RunWatchLoop(ctx, c, watches) }, urls...)
	}
	var all []string
	for _, m := range r.members {
		url := cmp.Or(*proxyURL, m.url)
		all = append(all, url)
		start(&r.watches, func(c recorder) { r.watchAllKeys(ctx, c, m) }, m.url)
		start(&r.loops, func(c recorder) { r.putRepeatedly(ctx, c, m) }, url)
		startMix(url)
	}
	startMix(all...)
	return cmp.Or(err, r.startBalancedPuts(ctx, all), r.startCompactions(ctx, all))
}

// startBalancedPuts starts writers that share a client, and so its round-robin balancer. During a
// stall some of them wait for each member, and a retry goes to a member that may accept it.
func (r *round) startBalancedPuts(ctx context.Context, urls []string) error {
	shared, err := dial(ctx, urls, user)
	if err != nil {
		return err
	}
	// Each tick wakes one writer, so that most are idle when the fault begins.
	ticks := time.Tick(putInterval / 2)
	for range 3 * len(urls) {
		c, err := r.record(shared)
		if err != nil {
			return err
		}
		r.loops.Go(func() { r.repeat(ctx, ticks, func() { r.put(ctx, c) }) })
	}
	return nil
}

func (r *round) startCompactions(ctx context.Context, urls []string) error {
	// Other users may not compact.
	c, err := r.connect(ctx, "root", urls...)
	if err != nil {
		return err
	}
	// The other mixes also compact at future revisions, for which pacedKV might wait forever.
	periodic := traffic.RunCompactLoopParam{Period: compactionPeriod, Finish: r.finish}
	r.loops.Go(func() { traffic.Kubernetes.RunCompactLoop(ctx, c, periodic) })
	return nil
}

// putRepeatedly ensures that each member has a write in flight during a stall. The clients of
// etcd's traffic might all be waiting for a read.
func (r *round) putRepeatedly(ctx context.Context, c *client.RecordingClient, m *member) {
	r.repeat(ctx, time.Tick(putInterval), func() {
		if _, err := r.put(ctx, c); err == nil {
			m.puts.Add(1)
		}
	})
}

func (r *round) startBursts(ctx context.Context) (err error) {
	if *burstURL == "" {
		return nil
	}
	var clients [burstPuts]*client.RecordingClient
	for n := range clients {
		if clients[n], err = r.connect(ctx, user, *burstURL); err != nil {
			return err
		}
	}
	burst := func() {
		var puts sync.WaitGroup
		for _, c := range clients {
			puts.Go(func() { r.put(ctx, c) })
		}
		puts.Wait()
	}
	r.loops.Go(func() { r.repeat(ctx, time.Tick(burstInterval), burst) })
	return nil
}

func (r *round) repeat(ctx context.Context, ticks <-chan time.Time, action func()) {
	for {
		select {
		case <-ticks:
			action()
		case <-r.finish:
			return
		case <-ctx.Done():
			return
		}
	}
}

// put writes a unique value, and returns its revision.
func (r *round) put(ctx context.Context, c *client.RecordingClient) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, traffic.RequestTimeout)
	defer cancel()
	value := strconv.Itoa(r.clients.IdentityProvider().NewRequestID())
	response, err := c.Put(ctx, ownPrefix+strconv.Itoa(c.ID), value)
	if err != nil {
		return 0, err
	}
	return response.Header.Revision, nil
}

// watchAllKeys skips compacted revisions, which the watch of another member has received.
func (r *round) watchAllKeys(ctx context.Context, c *client.RecordingClient, m *member) {
	for next := int64(firstRevision); ctx.Err() == nil; time.Sleep(retryDelay) {
		for response := range c.Watch(ctx, "", next, true, true, true) {
			next = max(next, response.CompactRevision)
			for _, event := range response.Events {
				key, revision := string(event.Kv.Key), event.Kv.ModRevision
				next = revision + 1
				m.watchedRevision.Store(revision)
				isNew := r.watchedRevision.CompareAndSwap(revision-1, revision)
				if isNew && !strings.HasPrefix(key, ownPrefix) && key != "compact_rev_key" {
					r.trafficRevisions.Add(1)
				}
			}
		}
	}
}

func (r *round) waitForProgress(ctx context.Context) error {
	r.trafficRevisions.Store(0)
	for _, m := range r.members {
		m.puts.Store(0)
	}
	for _, m := range r.members {
		if err := waitFor(ctx, &m.puts, progressPuts); err != nil {
			return fmt.Errorf("puts through %s: %w", cmp.Or(*proxyURL, m.url), err)
		}
	}
	if err := waitFor(ctx, &r.compactions, 1); err != nil {
		return fmt.Errorf("compactions: %w", err)
	}
	if err := waitFor(ctx, &r.trafficRevisions, progressRevisions); err != nil {
		return fmt.Errorf("no event after revision %d: %w", r.watchedRevision.Load(), err)
	}
	return nil
}

// drainWatches ends the history with a successful write, which every member must deliver.
func (r *round) drainWatches(ctx context.Context, c *client.RecordingClient) error {
	var last int64
	if err := retry(ctx, func() (err error) { last, err = r.put(ctx, c); return }); err != nil {
		return fmt.Errorf("the last put failed: %w", err)
	}
	for _, m := range r.members {
		if err := waitFor(ctx, &m.watchedRevision, last); err != nil {
			return fmt.Errorf("the watch of %s lacks revisions: %w", m.url, err)
		}
	}
	return nil
}
