// Owns shards of the set "carts", and sweeps each every two seconds. Usage: worker NAME HOST:PORT,...
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	pb "worker/quorate/v1"
)

// uptime reads Linux's clock that also runs while the machine is suspended. The one behind time.Since does not.
func uptime() time.Duration {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &now); err != nil {
		log.Fatal(err)
	}
	return time.Duration(now.Nano())
}

// sweep stands for your work. The guard makes the store refuse the write once the shard has another owner.
func sweep(ctx context.Context, conn *grpc.ClientConn, shard *pb.OwnedShard, now time.Time) {
	fmt.Println("sweeping", shard.Partition, "with token", shard.Token, "at", now.UnixMilli())
	guard := &pb.Guard{Guard: &pb.Guard_Token{Token: &pb.TokenGuard{Partition: shard.Partition, Token: shard.Token}}}
	put := &pb.PutOperation{Key: &pb.Key{Kind: pb.Kind_KIND_ENTRY, Key: []byte("swept/" + shard.Partition)}, Value: []byte(now.String())}
	write := &pb.TransactionRequest{Guards: []*pb.Guard{guard}, Success: []*pb.Operation{{Operation: &pb.Operation_Put{Put: put}}}}
	if _, err := pb.NewStoreServiceClient(conn).Transaction(ctx, write); err != nil {
		log.Print(err)
	}
}

func main() {
	stop, _ := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	request := &pb.HeartbeatRequest{Set: "carts", Name: os.Args[1]}
	for endpoints, attempt := strings.Split(os.Args[2], ","), 0; ; attempt++ {
		conn, err := grpc.NewClient(endpoints[attempt%len(endpoints)], grpc.WithTransportCredentials(insecure.NewCredentials()))
		for err == nil {
			request.Leaving = stop.Err() != nil
			sent := uptime()
			ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
			var response *pb.HeartbeatResponse
			if response, err = pb.NewPartitionServiceClient(conn).Heartbeat(ctx, request); err != nil {
				conn.Close()
			} else if response.Left {
				os.Exit(0)
			} else {
				request.Cursor, request.Reports = response.Cursor, nil
			}
			for _, shard := range response.GetShards() {
				if shard.Release { // No work is in flight here. Otherwise, finish and save it first.
					request.Reports = append(request.Reports, &pb.ShardReport{Partition: shard.Partition, Token: shard.Token, ReleaseId: shard.ReleaseId, Type: pb.ShardReportType_SHARD_REPORT_TYPE_RELEASED})
				} else if now := time.Now(); (uptime() - sent).Milliseconds() < int64(response.ValidForMs) {
					sweep(ctx, conn, shard, now)
				}
			}
			cancel()
		}
		log.Print(err)
		time.Sleep(200 * time.Millisecond)
	}
}
