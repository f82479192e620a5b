package driver;

import static driver.Answers.map;
import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.common.util.concurrent.MoreExecutors;
import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import com.google.gson.JsonParser;
import io.geminga.BatchCompression;
import io.geminga.Client;
import io.geminga.Consumer;
import io.geminga.GemingaException;
import io.geminga.GemingaException.Refused;
import io.geminga.HalfProducer;
import io.geminga.Handler;
import io.geminga.Message;
import io.geminga.Producer;
import io.geminga.Received;
import io.geminga.Schemas;
import io.geminga.Subscription;
import io.geminga.TopicReader;
import io.geminga.Transaction;
import io.geminga.Worker;
import io.opentelemetry.api.baggage.propagation.W3CBaggagePropagator;
import io.opentelemetry.api.trace.propagation.W3CTraceContextPropagator;
import io.opentelemetry.context.Context;
import io.opentelemetry.context.propagation.TextMapGetter;
import io.opentelemetry.context.propagation.TextMapPropagator;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.Stream;

/** The driver of the shared suite: tests/sdks/README.md. */
public final class Driver {
    private static final Gson JSON = new GsonBuilder().serializeNulls().disableHtmlEscaping().create();
    private static final TextMapPropagator W3C = TextMapPropagator.composite(W3CTraceContextPropagator.getInstance(), W3CBaggagePropagator.getInstance());

    /** A handler call, or without messages the end of its pool. */
    private record Call(List<Received> messages, Context context, CompletableFuture<Request> finish, CompletableFuture<Void> cancelled) {}

    private record Pool(Worker worker, BlockingQueue<Call> calls) implements AutoCloseable {
        @Override
        public void close() {
            worker.close();
        }
    }

    private final Map<String, Object> objects = new ConcurrentHashMap<>();
    /** The ids of pulls. */
    private final Set<String> pulls = ConcurrentHashMap.newKeySet();
    private final Map<String, Executor> lanes = new HashMap<>();
    private final Executor threads = Executors.newCachedThreadPool();
    private volatile Client client;

    private Driver() {}

    public static void main(String[] args) throws IOException {
        var driver = new Driver();
        var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) driver.begin(new Request(JsonParser.parseString(line).getAsJsonObject()));
        Runtime.getRuntime().halt(0);
    }

    private void begin(Request request) {
        Runnable task = () -> {
            try {
                Object result = run(request);
                if (result instanceof CompletableFuture<?> later) later.whenComplete((ok, error) -> answer(request, ok, error));
                else answer(request, result, null);
            } catch (Exception error) {
                answer(request, null, error);
            }
        };
        var lane = Stream.of("txn", "producer", "source", "worker").flatMap(name -> request.text(name).stream()).findFirst()
                .or(() -> request.text("object").filter(id -> objects.get(id) instanceof Producer));
        if (request.text("object").map(objects::get).orElse(null) instanceof Pool pool) pool.worker.stop();
        if (request.required("op").matches("settle|finish|request")) task.run();
        else lane.map(id -> lanes.computeIfAbsent(id, key -> MoreExecutors.newSequentialExecutor(threads))).orElse(threads).execute(task);
    }

    private static void answer(Request request, Object ok, Throwable failure) {
        Throwable cause = failure instanceof CompletionException ? failure.getCause() : failure;
        Object body = Objects.requireNonNullElse(ok, Map.of());
        if (cause instanceof GemingaException error) {
            body = map("kind", error.getClass().getSimpleName().replace("Not", "Not_").toLowerCase(Locale.ROOT), "text", error.getMessage(),
                    "reason", error instanceof Refused refused ? refused.reason() : null, "retry", error.retry().name().toLowerCase(Locale.ROOT));
        } else if (cause instanceof IllegalArgumentException) {
            body = map("kind", "refused", "reason", "INVALID_REQUEST", "retry", "never", "text", cause.getMessage());
        } else if (cause != null) {
            body = map("kind", cause instanceof CancellationException ? "closed" : "driver", "retry", "never", "text", cause.toString());
        }
        System.out.writeBytes((JSON.toJson(map("id", request.fields().get("id"), cause == null ? "ok" : "error", body)) + "\n").getBytes(UTF_8));
        System.out.flush();
    }

    private Object run(Request request) throws Exception {
        String id = request.required("id");
        Transaction txn = (Transaction) object(request, "txn");
        Producer producer = (Producer) object(request, "producer");
        switch (request.required("op")) {
            case "connect" -> client = connect(request);
            case "disconnect" -> client.close();
            case "close" -> ((AutoCloseable) object(request, "object")).close();
            case "producer" -> objects.put(id, producer(request));
            case "reader" -> objects.put(id,
                    client.reader(request.required("topic")).start(request.position("from")).filter(request.text("filter").orElse("")).open());
            case "half_producer" -> objects.put(id, HalfOperations.open(client, request));
            case "schemas" -> objects.put(id, client.schemas(request.required("namespace")));
            case "seek" -> client.seek(request.required("topic"), request.required("subscription"), request.position("to"));
            case "consumer" -> objects.put(id, subscription(request).consumer());
            case "worker" -> objects.put(id, pool(request));
            case "finish" -> ((Call) objects.remove(request.required("job"))).finish.complete(request);
            case "transaction" -> {
                var builder = client.transaction();
                request.text("namespace").ifPresent(builder::namespace);
                request.time("timeout_ms").ifPresent(builder::timeout);
                request.text("transactional_id").ifPresent(builder::transactionalId);
                objects.put(id, builder.begin());
            }
            case "commit" -> txn.commit();
            case "abort" -> txn.close();
            case "flush" -> {
                if (txn == null) producer.flush();
                else txn.flush();
            }
            default -> {
                return query(request, txn, producer);
            }
        }
        return null;
    }

    private Object query(Request request, Transaction txn, Producer producer) throws Exception {
        Object source = object(request, "source");
        return switch (request.required("op")) {
            case "send" -> {
                var result = context(request).wrap(() -> txn == null ? producer.sendAsync(request.message()) : txn.send(producer, request.message())).call();
                yield request.flag("unobserved") ? null : result.thenApply(Answers::receipt);
            }
            case "cancelled" -> ((Call) object(request, "job")).cancelled;
            case "receive" -> keep(request, List.of(source instanceof TopicReader reader ? reader.receive() : ((Consumer) source).receive())).getFirst();
            case "receive_batch" -> map("messages",
                    keep(request, ((Consumer) source).receiveBatch(request.number("messages_max").orElseThrow(), request.time("wait_ms").orElseThrow())));
            case "pull" -> map("messages", keep(request, pull(request)));
            case "peek" -> {
                var peeked = client.peek(request.required("topic"), 0, request.position("from"), request.number("messages_max").orElse(1));
                yield map("messages", peeked.messages().stream().map(Answers::json).toList(), "stable_offset", peeked.stableOffset());
            }
            case "prepare", "commit_half", "rollback_half" -> HalfOperations.run((HalfProducer) object(request, "half"), request);
            case "frame", "find_schema", "latest_schema", "check_schema" -> SchemaOperations.run((Schemas) object(request, "registry"), request);
            case "unframe" -> SchemaOperations.unframe((Schemas) object(request, "registry"), (Message) objects.get(request.required("message") + "/0"));
            case "send_typed", "receive_typed" -> TypedOperations.run(client, request);
            case "settle" -> settle(request, txn);
            case "job" -> job(request);
            case "request" -> client.requestAsync(request.required("topic"), request.message(), request.time("timeout_ms").orElseThrow()).thenApply(Answers::json);
            case "reply" -> map("taken", ((Received) objects.get(request.required("message") + "/0")).reply(request.message()));
            case "usage" -> map("tasks", 0);
            default -> AdminOperations.run(client.admin(), request);
        };
    }

    private Object object(Request request, String field) {
        return request.text(field).map(objects::get).orElse(null);
    }

    private static Client connect(Request request) {
        var builder = Client.builder(request.required("servers"));
        request.text("token").ifPresent(builder::token);
        request.text("token_file").map(Path::of).ifPresent(builder::tokenFile);
        request.text("ca_file").map(Path::of).ifPresent(builder::caFile);
        request.text("cert_file").ifPresent(file -> builder.clientCertificate(Path.of(file), Path.of(request.required("key_file"))));
        request.time("open_timeout_ms").ifPresent(builder::openTimeout);
        return builder.build();
    }

    private Producer producer(Request request) throws InterruptedException {
        var builder = client.producerBuilder(request.required("topic"));
        request.text("name").ifPresent(builder::name);
        request.constant("compression", BatchCompression.class).ifPresent(builder::compression);
        request.time("message_timeout_ms").ifPresent(builder::messageTimeout);
        request.number("memory_bytes").ifPresent(builder::memoryBytes);
        return builder.open();
    }

    private List<Received> pull(Request request) throws InterruptedException {
        var pull = client.pull(request.required("topic"), request.required("subscription"));
        request.number("messages_max").ifPresent(pull::messagesMax);
        request.time("lease_ms").ifPresent(pull::lease);
        pulls.add(request.required("id"));
        return pull.receive(request.time("wait_ms").orElse(Duration.ZERO));
    }

    private Subscription subscription(Request request) {
        var builder = client.subscription(request.required("topic"), request.required("subscription"));
        builder.stopTimeout(request.time("stop_timeout_ms").orElse(Duration.ofDays(1)));
        request.text("name").ifPresent(builder::name);
        request.time("processing_time_max_ms").ifPresent(builder::processingTimeMax);
        if (request.get("start").isEmpty()) return builder;
        return builder.type(request.type()).start(request.constant("start", Subscription.Start.class).orElseThrow()).settings(request.settings());
    }

    private Pool pool(Request request) throws InterruptedException {
        var calls = new LinkedBlockingQueue<Call>();
        Handler<List<Received>> handler = messages -> {
            var call = new Call(messages, Context.current(), new CompletableFuture<>(), new CompletableFuture<>());
            calls.add(call);
            try {
                call.finish.get();
            } catch (InterruptedException interrupt) {
                call.cancelled.complete(null);
                if (request.flag("cancellable")) throw interrupt;
            }
            finish(messages, call.finish.join());
        };
        Worker worker = request.get("batch_max").isPresent()
                ? subscription(request).runBatches(request.number("batch_max").orElseThrow(), request.time("batch_wait_ms").orElseThrow(), handler)
                : subscription(request).concurrency(request.number("handlers").orElse(1)).run(message -> handler.handle(List.of(message)));
        threads.execute(() -> {
            var end = new CompletableFuture<Request>();
            try {
                worker.await();
                end.cancel(false);
            } catch (GemingaException | InterruptedException error) {
                end.completeExceptionally(error);
            }
            calls.add(new Call(List.of(), Context.root(), end, null));
        });
        return new Pool(worker, calls);
    }

    private void finish(List<Received> messages, Request request) throws Exception {
        Optional<String> error = request.text("error");
        switch (request.text("how").orElse("")) {
            case "release" -> messages.forEach(message -> message.release(error.orElse("")));
            case "abort" -> {
                try (var txn = client.transaction().begin()) {
                    messages.forEach(txn::accept);
                    throw new Exception(error.orElse(""));
                }
            }
            default -> {
                if (error.isPresent()) throw new Exception(error.get());
            }
        }
    }

    private Object job(Request request) throws InterruptedException {
        var calls = ((Pool) object(request, "worker")).calls;
        Call call = calls.take();
        if (call.messages.isEmpty()) {
            calls.add(call);
            return call.finish;
        }
        objects.put(request.required("id"), call);
        var trace = new HashMap<String, String>();
        W3C.inject(call.context, trace, Map::put);
        return map("messages", call.messages.stream().map(Answers::json).toList(), "trace", trace.isEmpty() ? null : trace);
    }

    private Context context(Request request) {
        if (object(request, "job") instanceof Call call) return call.context;
        return W3C.extract(Context.root(), request.part("trace"), new TextMapGetter<>() {
            @Override
            public String get(Request trace, String name) {
                return trace.text(name).orElse(null);
            }
        });
    }

    private Object settle(Request request, Transaction txn) {
        String place = request.required("message") + "/" + request.number("index").orElse(0);
        var message = (Received) (request.text("verb").equals(Optional.of("extend")) ? objects.get(place) : objects.remove(place));
        if (txn != null) {
            txn.accept(message);
            return pulls.contains(request.required("message")) ? flushed(txn) : null;
        }
        String reason = request.text("reason").orElse("");
        return switch (request.required("verb")) {
            case "accept" -> message.accept();
            case "accept_up_to" -> message.acceptUpTo();
            case "extend" -> message.extend(request.time("ms").orElse(Duration.ZERO));
            case "release" -> request.time("ms").map(delay -> message.release(reason, delay)).orElseGet(() -> message.release(reason));
            case "give_back" -> message.giveBack(request.time("ms").orElse(Duration.ZERO));
            case "reject" -> message.reject(reason);
            default -> throw new UnsupportedOperationException(request.required("verb"));
        };
    }

    private CompletableFuture<Void> flushed(Transaction txn) {
        return CompletableFuture.runAsync(() -> {
            try {
                txn.flush();
            } catch (InterruptedException interrupt) {
                throw new CompletionException(interrupt);
            }
        }, threads);
    }

    private List<Object> keep(Request request, List<? extends Message> messages) {
        for (int i = 0; i < messages.size(); i++) objects.put(request.required("id") + "/" + i, messages.get(i));
        return messages.stream().map(Answers::json).toList();
    }
}
