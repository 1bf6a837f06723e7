import static io.grpc.Status.Code.*;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import com.google.protobuf.*;
import huntlog.v1.EventOuterClass.*;
import huntlog.v1.EventServiceGrpc;
import huntlog.v1.EventServiceGrpc.EventServiceBlockingV2Stub;
import huntlog.v1.EventServiceOuterClass.*;
import io.grpc.*;
import io.grpc.stub.MetadataUtils;
import java.io.File;
import java.time.Instant;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicInteger;

/** Appends each input line to a hunt exactly once, and follows the log. See docs/developing/grpc.md. */
public class Example {
  static final Set<Status.Code> RETRIED =
      Set.of(UNAVAILABLE, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED, CANCELLED, INTERNAL, UNKNOWN);
  static final List<EventServiceBlockingV2Stub> nodes = new ArrayList<>();
  static final AtomicInteger preferred = new AtomicInteger();

  interface Call<T> {
    T on(EventServiceBlockingV2Stub node) throws StatusException, InterruptedException;
  }

  /** Repeats a call on one node after another. Later calls start at the node that responded. */
  static <T> T retry(Instant giveUpAt, Call<T> call) throws StatusException, InterruptedException {
    while (true) {
      int index = preferred.get();
      try {
        return call.on(nodes.get(index));
      } catch (StatusException error) {
        if (!RETRIED.contains(error.getStatus().getCode()) || Instant.now().isAfter(giveUpAt)) throw error;
        System.err.println("retrying: " + error.getMessage() + ", cause: " + error.getCause());
        preferred.compareAndSet(index, (index + 1) % nodes.size());
        Thread.sleep(100);
      }
    }
  }

  /** Gives up after 30 s, because a full cluster can refuse for hours. The batch may then have been applied. */
  static AppendResponse appendOnce(String key, Event event) throws StatusException, InterruptedException {
    var batch = Batch.newBuilder().setIdempotencyKey(key).addEvents(event);
    var request = AppendRequest.newBuilder().setBatch(batch).build();
    return retry(Instant.now().plusSeconds(30), node -> node.withDeadlineAfter(1000, MILLISECONDS).append(request));
  }

  static void follow() {
    var request = SubscribeAllRequest.newBuilder().setStart("beginning");
    try {
      retry(Instant.MAX, node -> {
        var stream = node.subscribeAll(request.build());
        try {
          while (true) {
            // A working node sends a message every second.
            var page = stream.read(1500, MILLISECONDS);
            for (var committed : page.getEventsList()) {
              var text = committed.getEvent().getCustom().getPayload().toStringUtf8();
              System.out.println("event " + committed.getOffset() + " " + text);
            }
            request.setStart(page.getCursor());
          }
        } catch (TimeoutException silence) {
          stream.cancel("the node is silent", silence);
          throw Status.CANCELLED.withCause(silence).asException();
        }
      });
    } catch (Exception error) {
      error.printStackTrace();
      System.exit(1);
    }
  }

  public static void main(String[] args) throws Exception {
    if (args.length < 3) throw new IllegalArgumentException("usage: TOKEN=... Example CA_FILE HUNT NODE...");
    var tls = TlsChannelCredentials.newBuilder().trustManager(new File(args[0])).build();
    var headers = new Metadata();
    var authorization = Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);
    headers.put(authorization, "Bearer " + System.getenv("TOKEN"));
    var token = MetadataUtils.newAttachHeadersInterceptor(headers);
    for (var address : Arrays.copyOfRange(args, 2, args.length)) {
      var channel = Grpc.newChannelBuilder(address, tls).intercept(token).build();
      nodes.add(EventServiceGrpc.newBlockingV2Stub(channel));
    }
    var follower = new Thread(Example::follow);
    follower.setDaemon(true);
    follower.start();
    var hunt = args[1];
    var lines = new Scanner(System.in, "UTF-8");
    while (lines.hasNextLine()) {
      var line = lines.nextLine();
      var note = Custom.newBuilder().setType("note").setPayload(ByteString.copyFromUtf8(line));
      var response = appendOnce(hunt + "/" + line, Event.newBuilder().setHunt(hunt).setCustom(note).build());
      System.out.println("outcome " + TextFormat.shortDebugString(response.getOutcomes(0)));
    }
  }
}
