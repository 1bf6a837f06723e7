// Appends each input line to a hunt exactly once, and follows the log. See docs/developing/grpc.md.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"sync/atomic"
	"time"

	pb "example/huntlogv1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

var nodes []pb.EventServiceClient
var preferred atomic.Int32

// retry repeats a call on one node after another. Later calls start at the node that responded.
func retry(ctx context.Context, call func(pb.EventServiceClient) error) error {
	for ctx.Err() == nil {
		index := preferred.Load()
		switch err := call(nodes[index]); status.Code(err) {
		case codes.Unavailable, codes.DeadlineExceeded, codes.ResourceExhausted, codes.Canceled, codes.Internal:
			log.Print("retrying: ", err)
			preferred.CompareAndSwap(index, (index+1)%int32(len(nodes)))
			time.Sleep(100 * time.Millisecond)
		default:
			return err
		}
	}
	return ctx.Err()
}

// appendOnce gives up after 30 s, because a full cluster can refuse for hours. The batch may then have been applied.
func appendOnce(ctx context.Context, key string, events ...*pb.Event) (response *pb.AppendResponse, err error) {
	ctx, giveUp := context.WithTimeout(ctx, 30*time.Second)
	defer giveUp()
	err = retry(ctx, func(node pb.EventServiceClient) error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		response, err = node.Append(ctx, &pb.AppendRequest{Batch: &pb.Batch{IdempotencyKey: key, Events: events}})
		return err
	})
	return response, err
}

func follow(ctx context.Context) error {
	cursor := "beginning"
	return retry(ctx, func(node pb.EventServiceClient) error {
		const silence = 1500 * time.Millisecond // A working node sends a message every second.
		ctx, cancel := context.WithCancel(ctx)
		watchdog := time.AfterFunc(silence, cancel)
		stream, err := node.SubscribeAll(ctx, &pb.SubscribeAllRequest{Start: cursor})
		if err != nil {
			return err
		}
		for {
			page, err := stream.Recv()
			if err != nil {
				return err
			}
			for _, committed := range page.Events {
				fmt.Printf("event %d %s\n", committed.Offset, committed.Event.GetCustom().GetPayload())
			}
			cursor = page.Cursor
			watchdog.Reset(silence)
		}
	})
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	if len(os.Args) < 4 {
		log.Fatal("usage: TOKEN=... example CA_FILE HUNT NODE...")
	}
	tls := must(credentials.NewClientTLSFromFile(os.Args[1], ""))
	for _, address := range os.Args[3:] {
		channel := must(grpc.NewClient(address, grpc.WithTransportCredentials(tls)))
		nodes = append(nodes, pb.NewEventServiceClient(channel))
	}
	ctx := metadata.AppendToOutgoingContext(context.Background(), "authorization", "Bearer "+os.Getenv("TOKEN"))
	go func() { log.Fatal(follow(ctx)) }()
	hunt, lines := os.Args[2], bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		note := &pb.Event_Custom{Custom: &pb.Custom{Type: "note", Payload: lines.Bytes()}}
		response := must(appendOnce(ctx, hunt+"/"+lines.Text(), &pb.Event{Hunt: hunt, Kind: note}))
		fmt.Println("outcome", response.Outcomes)
	}
	must(lines, lines.Err())
}
