package io.geminga;

import static java.lang.System.Logger.Level.WARNING;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import geminga.v1.CheckHalfRequest;
import geminga.v1.CheckHalfResponse;
import geminga.v1.HalfMessagesGrpc;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;

/** Fetches the half messages that are due, asks the application about each, and carries out its answer. */
final class Checker {
    private static final int CHECKS_AT_ONCE = 16;
    private static final long WAIT_MS = 10_000;
    /** After an empty answer, which a broker that is stopping gives at once. */
    private static final long IDLE_PAUSE_MS = 100;

    private final Connection connection;
    private final CheckHalfRequest template;
    private final HalfProducer.Check check;
    private final long timeoutMs;
    /** By id: a slow check takes one place, however often its message is due. It keeps the place until it returns, so that hung ones do not pile up. */
    private final Map<String, Thread> running = new HashMap<>();
    private Thread fetcher;
    private volatile boolean isStopped;

    Checker(Connection connection, CheckHalfRequest template, HalfProducer.Check check, long timeoutMs) {
        this.connection = connection;
        this.template = template;
        this.check = check;
        this.timeoutMs = timeoutMs;
    }

    synchronized void start(HalfProducer producer) {
        fetcher = Thread.ofPlatform().name("geminga-checker").daemon().start(() -> run(producer));
    }

    synchronized void stop() {
        isStopped = true;
        if (fetcher != null) fetcher.interrupt();
        running.values().forEach(Thread::interrupt);
    }

    boolean isStopped() {
        return isStopped;
    }

    private void run(HalfProducer producer) {
        boolean hasWarned = false;
        try {
            for (int failures = 0; !isStopped; ) {
                try {
                    List<geminga.v1.HalfMessage> due = fetch(freePlaces(), failures);
                    failures = 0;
                    hasWarned = false;
                    due.forEach(message -> begin(producer, new HalfMessage(message)));
                    if (due.isEmpty()) Thread.sleep(IDLE_PAUSE_MS);
                } catch (GemingaException error) {
                    // The first prepare creates the topic.
                    if (!hasWarned && !error.is(Reason.TOPIC_NOT_FOUND)) {
                        hasWarned = true;
                        warn("the checker cannot fetch half messages, and keeps trying: " + error.getMessage(), null);
                    }
                    Thread.sleep(Errors.pauseMs(failures++, error));
                }
            }
        } catch (InterruptedException stopped) {
            Thread.currentThread().interrupt();
        }
    }

    /** Each message that is fetched uses up a check, so none is fetched without a free place. */
    private synchronized int freePlaces() throws InterruptedException {
        while (running.size() >= CHECKS_AT_ONCE) wait();
        return CHECKS_AT_ONCE - running.size();
    }

    private List<geminga.v1.HalfMessage> fetch(int most, int failures) throws InterruptedException {
        var request = template.toBuilder().setMessagesMax(most).setWaitMs(WAIT_MS).build();
        CompletableFuture<CheckHalfResponse> answer = connection.once(HalfMessagesGrpc.getCheckMethod(), request, WAIT_MS + Errors.attemptMs(failures));
        try {
            return Tasks.await(answer).getMessagesList();
        } finally {
            answer.cancel(false);
        }
    }

    private synchronized void begin(HalfProducer producer, HalfMessage message) {
        if (isStopped || running.containsKey(message.id())) return;
        running.put(message.id(), Thread.ofPlatform().name("geminga-check").daemon().start(() -> resolve(producer, message)));
    }

    private void resolve(HalfProducer producer, HalfMessage message) {
        try {
            Decision decision = ask(message);
            if (decision == Decision.COMMIT) producer.commit(message.id());
            else if (decision == Decision.ROLLBACK) producer.rollback(message.id());
        } catch (GemingaException | InterruptedException error) {
            warn("the decision of a check on " + message + " was not carried out: " + error.getMessage(), null);
        } finally {
            synchronized (this) {
                running.remove(message.id());
                notifyAll();
            }
        }
    }

    /** The first of the check's return and its timeout decides. */
    private Decision ask(HalfMessage message) {
        String failed = "a check failed on " + message + ", and counts as unknown";
        Thread thread = Thread.currentThread();
        var answer = new CompletableFuture<Decision>();
        answer.orTimeout(timeoutMs, MILLISECONDS).exceptionallyAsync(late -> {
            warn(failed + ": no answer within " + timeoutMs + " ms", null);
            thread.interrupt();
            return null;
        }, Tasks.POOL);
        try (var _ = Tracing.extract(message.wire, "").makeCurrent()) {
            answer.complete(Objects.requireNonNull(check.check(message), "the check returned null"));
        } catch (Throwable error) {
            if (answer.complete(Decision.UNKNOWN)) warn(failed, error);
        }
        return isStopped || answer.isCompletedExceptionally() ? Decision.UNKNOWN : answer.resultNow();
    }

    /** It is silent about the failures that closing causes. */
    private void warn(String text, Throwable error) {
        if (!isStopped) Tasks.LOG.log(WARNING, template.getTopic() + ": " + text, error);
    }
}
