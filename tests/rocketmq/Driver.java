import java.io.BufferedReader;
import java.io.Closeable;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientConfigurationBuilder;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.FilterExpressionType;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageBuilder;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.SendReceipt;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;
import org.apache.rocketmq.shaded.com.google.gson.Gson;
import org.apache.rocketmq.shaded.com.google.gson.GsonBuilder;

/** RocketMQ's Java client, driven by lines of JSON. clients.py describes them. */
final class Driver {
    private static final ClientServiceProvider PROVIDER = ClientServiceProvider.loadService();
    private static final Gson JSON = new GsonBuilder().serializeNulls().create();
    /** Clients, transactions, received messages and open questions. */
    private static final Map<Integer, Object> OBJECTS = new ConcurrentHashMap<>();
    private static final AtomicInteger NUMBERS = new AtomicInteger();

    private record Question(CompletableFuture<String> answer) {}

    private static final class Request {
        String op, endpoints, namespace, token, secret, topic, group, filter, body, tag, lite, handle, value;
        int id, ref = -1, timeout, wait, count, invisible, message;
        boolean sql, half;
        Boolean tls;
        Integer priority;
        Long due;
        String[] keys = {};
        Map<String, String> properties = Map.of();
    }

    public static void main(String[] args) throws Exception {
        ExecutorService threads = Executors.newCachedThreadPool();
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = lines.readLine()) != null; ) {
            Request request = JSON.fromJson(line, Request.class);
            threads.execute(() -> serve(request));
        }
        Runtime.getRuntime().halt(0); // the clients' threads would keep the JVM alive
    }

    private static void serve(Request request) {
        try {
            write(Map.of("id", request.id, "result", perform(request)));
        } catch (Throwable failure) {
            StringBuilder text = new StringBuilder();
            for (Throwable cause = failure; cause != null; cause = cause.getCause()) text.append(cause).append('\n');
            write(Map.of("id", request.id, "error", text.toString()));
        }
    }

    private static Object perform(Request request) throws Exception {
        Object target = OBJECTS.get(request.ref);
        Duration invisible = Duration.ofSeconds(request.invisible);
        switch (request.op) {
            case "producer", "simple", "push":
                return keep(start(request));
            case "send":
                return send((Producer) target, request);
            case "recall":
                return ((Producer) target).recallMessage(request.topic, request.handle).getMessageId().toString();
            case "receive":
                return ((SimpleConsumer) target).receive(request.count, invisible).stream().map(message -> view(message, message)).toList();
            default:
        }
        switch (request.op) {
            case "ack" -> ((SimpleConsumer) target).ack((MessageView) OBJECTS.get(request.message));
            case "change" -> ((SimpleConsumer) target).changeInvisibleDuration((MessageView) OBJECTS.get(request.message), invisible);
            case "answer" -> ((Question) target).answer().complete(request.value);
            case "commit" -> ((Transaction) target).commit();
            case "rollback" -> ((Transaction) target).rollback();
            case "close" -> ((Closeable) target).close();
            default -> throw new IllegalArgumentException(request.op);
        }
        return "";
    }

    private static Closeable start(Request request) throws Exception {
        ClientConfigurationBuilder builder = ClientConfiguration.newBuilder().setEndpoints(request.endpoints).setNamespace(request.namespace)
            .setRequestTimeout(Duration.ofSeconds(request.timeout));
        if (request.tls != null) builder.enableSsl(request.tls);
        String secret = request.secret == null ? "unused" : request.secret;
        if (request.token != null) builder.setCredentialProvider(new StaticSessionCredentialsProvider(request.token, secret));
        ClientConfiguration settings = builder.build();
        if (request.op.equals("producer")) {
            return PROVIDER.newProducerBuilder().setClientConfiguration(settings).setTopics(request.topic)
                .setTransactionChecker(message -> TransactionResolution.valueOf(ask(request, message))).build();
        }
        Map<String, FilterExpression> topics =
            Map.of(request.topic, new FilterExpression(request.filter, request.sql ? FilterExpressionType.SQL92 : FilterExpressionType.TAG));
        if (request.op.equals("simple")) {
            return PROVIDER.newSimpleConsumerBuilder().setClientConfiguration(settings).setConsumerGroup(request.group)
                .setSubscriptionExpressions(topics).setAwaitDuration(Duration.ofSeconds(request.wait)).build();
        }
        return PROVIDER.newPushConsumerBuilder().setClientConfiguration(settings).setConsumerGroup(request.group).setSubscriptionExpressions(topics)
            .setMessageListener(message -> ask(request, message).equals("SUCCESS") ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE).build();
    }

    private static Map<String, Object> send(Producer producer, Request request) throws Exception {
        MessageBuilder message = PROVIDER.newMessageBuilder().setTopic(request.topic).setBody(request.body.getBytes(StandardCharsets.UTF_8))
            .setKeys(request.keys);
        request.properties.forEach(message::addProperty);
        if (request.tag != null) message.setTag(request.tag);
        if (request.group != null) message.setMessageGroup(request.group);
        if (request.due != null) message.setDeliveryTimestamp(request.due * 1_000);
        if (request.priority != null) message.setPriority(request.priority);
        if (request.lite != null) message.setLiteTopic(request.lite);
        Transaction transaction = request.half ? producer.beginTransaction() : null;
        SendReceipt receipt = request.half ? producer.send(message.build(), transaction) : producer.send(message.build());
        return Map.of("id", receipt.getMessageId().toString(), "handle", receipt.getRecallHandle(), "ref", request.half ? keep(transaction) : -1);
    }

    private static String ask(Request start, MessageView message) {
        Question question = new Question(new CompletableFuture<>());
        write(Map.of("callback", start.id, "message", view(message, question)));
        return question.answer().join();
    }

    private static Map<String, Object> view(MessageView message, Object kept) {
        Map<String, Object> view = new HashMap<>(Map.of("ref", keep(kept), "id", message.getMessageId().toString(),
            "body", StandardCharsets.UTF_8.decode(message.getBody()).toString(), "keys", message.getKeys().stream().sorted().toList(),
            "properties", message.getProperties(), "attempt", message.getDeliveryAttempt()));
        view.put("tag", message.getTag().orElse(null));
        view.put("group", message.getMessageGroup().orElse(null));
        return view;
    }

    private static int keep(Object value) {
        int number = NUMBERS.getAndIncrement();
        OBJECTS.put(number, value);
        return number;
    }

    private static void write(Map<String, Object> line) {
        System.out.println(JSON.toJson(line));
    }
}
