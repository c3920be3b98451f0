// A long-lived client of etcd's API. It holds leases, writes, reads, watches and takes a lock until
// its standard input closes, then sends two bursts, and prints its counters as JSON.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
)

const (
	ttlSeconds   = 20
	callTimeout  = 5 * time.Second
	burstTimeout = 5 * time.Minute
)

var (
	client   *clientv3.Client
	forever  = context.Background()
	mutex    sync.Mutex
	counters = map[string]int64{}
)

func count(name string, amount int64) {
	mutex.Lock()
	defer mutex.Unlock()
	counters[name] += amount
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// call makes one counted call, and reports whether it succeeded.
func call(name string, timeout time.Duration, work func(context.Context) error) bool {
	ctx, cancel := context.WithTimeout(forever, timeout)
	defer cancel()
	err := work(ctx)
	count("calls", 1)
	if err != nil {
		count("failed calls", 1)
		count(fmt.Sprintf("failed %s: %v", name, err), 1)
	}
	return err == nil
}

// each runs work for 0 to total-1, at most width at a time.
func each(total, width int, work func(int)) {
	var group sync.WaitGroup
	for first := 0; first < width; first++ {
		group.Add(1)
		go func(at int) {
			defer group.Done()
			for ; at < total; at += width {
				work(at)
			}
		}(first)
	}
	group.Wait()
}

func holdLease(number int) {
	lease := must(client.Grant(forever, ttlSeconds)).ID
	must(client.Put(forever, fmt.Sprint("leased/", number), "", clientv3.WithLease(lease)))
	renewals := must(client.KeepAlive(forever, lease))
	go func() {
		for range renewals {
		}
		count("abandoned leases", 1)
	}()
}

// watch expects every version of the key once and in order, up to the value "end".
func watch(key string, done chan<- bool) {
	defer close(done)
	from, version := must(client.Put(forever, key, "")).Header.Revision+1, int64(1)
	done <- false
	for response := range client.Watch(forever, key, clientv3.WithRev(from)) {
		for _, event := range response.Events {
			count("events", 1)
			if event.Kv.Version != version+1 {
				count("wrong events", 1)
			}
			version = event.Kv.Version
			if string(event.Kv.Value) == "end" {
				return
			}
		}
	}
	count("wrong events", 1)
}

func writeAndRead(running context.Context, key string) {
	watched := make(chan bool)
	go watch(key, watched)
	<-watched
	for written := int64(0); running.Err() == nil; time.Sleep(20 * time.Millisecond) {
		call("put", callTimeout, func(ctx context.Context) error {
			response, err := client.Put(ctx, key, "value")
			if err == nil {
				written = response.Header.Revision
			}
			return err
		})
		call("get", callTimeout, func(ctx context.Context) error {
			response, err := client.Get(ctx, key)
			if err == nil && response.Kvs[0].ModRevision < written {
				count("stale reads", 1)
			}
			return err
		})
	}
	must(client.Put(forever, key, "end"))
	<-watched
}

var holders atomic.Int32

func lockOnce(session *concurrency.Session, hold time.Duration) {
	lock := concurrency.NewMutex(session, "lock")
	if call("lock", burstTimeout, lock.Lock) {
		if holders.Add(1) > 1 {
			count("shared locks", 1)
		}
		time.Sleep(hold)
		holders.Add(-1)
	}
	// A failed call may have left its key too.
	for !call("unlock", callTimeout, lock.Unlock) {
		time.Sleep(100 * time.Millisecond)
	}
}

func bursts(size int) {
	each(300, 16, func(at int) { must(client.Put(forever, fmt.Sprint("list/", at), "value")) })
	each(size, size, func(int) {
		call("list", burstTimeout, func(ctx context.Context) error {
			_, err := client.Get(ctx, "list/", clientv3.WithPrefix())
			return err
		})
	})
	sessions := make([]*concurrency.Session, size)
	each(size, 16, func(at int) { sessions[at] = must(concurrency.NewSession(client)) })
	each(size, size, func(at int) { lockOnce(sessions[at], 0) })
}

func main() {
	leases := flag.Int("leases", 6000, "leases to keep alive")
	burst := flag.Int("burst", 1000, "simultaneous lists, and contenders for one lock")
	flag.Parse()
	// The dial timeout also bounds the wait for the first renewal of a lease.
	config := clientv3.Config{Endpoints: flag.Args(), DialTimeout: ttlSeconds * time.Second}
	if ca := os.Getenv("ETCDCTL_CACERT"); ca != "" {
		config.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
		config.TLS.RootCAs.AppendCertsFromPEM(must(os.ReadFile(ca)))
		config.Username, config.Password, _ = strings.Cut(os.Getenv("ETCDCTL_USER"), ":")
	}
	client = must(clientv3.New(config))
	// 60 MB, so that a member takes time to load.
	value := string(make([]byte, 100_000))
	each(600, 2, func(at int) { must(client.Put(forever, fmt.Sprint("data/", at), value)) })
	each(*leases, 64, holdLease)

	running, stop := context.WithCancel(forever)
	go func() {
		fmt.Println("running")
		must(io.Copy(io.Discard, os.Stdin))
		stop()
	}()
	each(7, 7, func(at int) {
		if at < 4 {
			writeAndRead(running, fmt.Sprint("key/", at))
			return
		}
		for session := must(concurrency.NewSession(client)); running.Err() == nil; {
			lockOnce(session, 20*time.Millisecond)
		}
	})
	expiry := time.After((ttlSeconds + 2) * time.Second)
	bursts(*burst)
	<-expiry
	kept := must(client.Get(forever, "leased/", clientv3.WithPrefix(), clientv3.WithCountOnly()))
	count("lost leases", int64(*leases)-kept.Count)
	count("failed calls", 0)
	mutex.Lock()
	fmt.Println(string(must(json.Marshal(counters))))
}
