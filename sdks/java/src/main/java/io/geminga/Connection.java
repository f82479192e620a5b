package io.geminga;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import io.geminga.GemingaException.Closed;
import io.geminga.GemingaException.Refused;
import io.grpc.Attributes;
import io.grpc.CallCredentials;
import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ChannelCredentials;
import io.grpc.ClientCall;
import io.grpc.ClientStreamTracer;
import io.grpc.ForwardingClientCall.SimpleForwardingClientCall;
import io.grpc.ForwardingClientCallListener.SimpleForwardingClientCallListener;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import java.net.URI;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.BiConsumer;
import java.util.function.BiFunction;
import java.util.function.IntFunction;
import java.util.function.LongFunction;
import java.util.function.Predicate;
import java.util.function.Supplier;

/** A channel to one server at a time. After a failure it connects anew, to the next address, which also reaches another broker behind a load balancer. */
final class Connection extends Channel {
    private static final Metadata.Key<String> AUTHORIZATION = Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);
    private static final Metadata.Key<String> TERM = Metadata.Key.of("geminga-term", Metadata.ASCII_STRING_MARSHALLER);
    private static final int FRAME_BYTES_MAX = 18 << 20;
    /** All servers may refuse, so each is left for that at most this often. */
    private static final long LEFT_EVERY_MS = 1_000;

    /** The term is null unless the cluster has a standby or is one. */
    record Answer<R>(R reply, String term) {}

    private final List<URI> servers;
    private final Supplier<ChannelCredentials> tls;
    private final Supplier<String> token;
    /** Calls may still run on channels that were left. */
    private final List<ManagedChannel> channels = new ArrayList<>();
    /** For each server: the time until which a refusal does not make the client leave it. */
    private final long[] keptUntil;
    private ManagedChannel current;
    private int next;
    private volatile boolean isClosed;

    /** The token may be null. */
    Connection(List<URI> servers, Supplier<ChannelCredentials> tls, Supplier<String> token) {
        this.servers = servers;
        this.tls = tls;
        this.token = token;
        keptUntil = new long[servers.size()];
        next = ThreadLocalRandom.current().nextInt(servers.size());
        // It does not connect yet. Loading the transport's classes must not count against the first call's timeout.
        channel();
    }

    private synchronized ManagedChannel channel() {
        if (current == null) {
            next = (next + 1) % servers.size();
            URI server = servers.get(next);
            current = Grpc.newChannelBuilder("dns:///" + server.getAuthority().replace("[", "%5B").replace("]", "%5D"),
                            server.getScheme().equals("https") ? tls.get() : InsecureChannelCredentials.create())
                    .executor(Tasks.POOL)
                    .maxInboundMessageSize(FRAME_BYTES_MAX)
                    .keepAliveTime(10_000, MILLISECONDS)
                    .defaultServiceConfig(Map.of("loadBalancingConfig", List.of(Map.of("pick_first", Map.of("shuffleAddressList", true)))))
                    .userAgent("geminga-java")
                    .build();
            channels.removeIf(ManagedChannel::isTerminated);
            channels.add(current);
            if (isClosed) current.shutdownNow();
        }
        return current;
    }

    private synchronized void leave(ManagedChannel channel) {
        if (channel.equals(current) && !isClosed) {
            current.shutdown();
            current = null;
        }
    }

    private synchronized void onFailure(ManagedChannel channel, GemingaException error) {
        if (!channel.equals(current) || !Errors.blamesServer(error)) return;
        if (error instanceof Refused) {
            if (Tasks.now() < keptUntil[next]) return;
            keptUntil[next] = Tasks.now() + LEFT_EVERY_MS;
        }
        leave(channel);
    }

    synchronized void close() {
        isClosed = true;
        channels.forEach(ManagedChannel::shutdownNow);
    }

    @Override
    public String authority() {
        return channel().authority();
    }

    @Override
    public <Q, R> ClientCall<Q, R> newCall(MethodDescriptor<Q, R> method, CallOptions options) {
        return newCall(channel(), method, options);
    }

    private <Q, R> ClientCall<Q, R> newCall(ManagedChannel channel, MethodDescriptor<Q, R> method, CallOptions options) {
        return new SimpleForwardingClientCall<>(channel.newCall(method, token == null ? options : options.withCallCredentials(new Bearer()))) {
            @Override
            public void start(ClientCall.Listener<R> listener, Metadata headers) {
                super.start(new SimpleForwardingClientCallListener<>(listener) {
                    @Override
                    public void onClose(Status status, Metadata trailers) {
                        if (!status.isOk() && status.getCode() != Status.Code.CANCELLED) onFailure(channel, Errors.of(status, trailers, "", true));
                        super.onClose(status, trailers);
                    }
                }, headers);
            }
        };
    }

    private final class Bearer extends CallCredentials {
        @Override
        public void applyRequestMetadata(RequestInfo request, Executor executor, MetadataApplier applier) {
            Tasks.POOL.execute(() -> {
                var headers = new Metadata();
                try {
                    headers.put(AUTHORIZATION, "Bearer " + Credentials.token(token.get()));
                } catch (RuntimeException error) {
                    applier.fail(Status.UNAVAILABLE.withDescription("the token's supplier failed").withCause(error));
                    return;
                }
                applier.apply(headers);
            });
        }
    }

    /** A call of any kind. Its owner serializes the use of it. */
    final class Call<Q, R> {
        /** Completes after the last reply. */
        final CompletableFuture<Void> ended = new CompletableFuture<>();
        private final ManagedChannel channel = channel();
        private final ClientCall<Q, R> call;
        private volatile boolean wasSent;
        private volatile String term;

        Call(MethodDescriptor<Q, R> method, CallOptions options, Q first, BiConsumer<Call<Q, R>, R> onReply) {
            var tracer = new ClientStreamTracer.Factory() {
                @Override
                public ClientStreamTracer newClientStreamTracer(ClientStreamTracer.StreamInfo info, Metadata headers) {
                    return new ClientStreamTracer() {
                        @Override
                        public void streamCreated(Attributes transport, Metadata sent) {
                            wasSent = true;
                        }
                    };
                }
            };
            // The caller may be serving a gRPC call, whose end must not cancel this one.
            var callers = io.grpc.Context.ROOT.attach();
            try {
                call = newCall(channel, method, options.withStreamTracerFactory(tracer));
            } finally {
                io.grpc.Context.ROOT.detach(callers);
            }
            call.start(new ClientCall.Listener<>() {
                @Override
                public void onHeaders(Metadata headers) {
                    term = headers.get(TERM);
                }

                @Override
                public void onMessage(R reply) {
                    onReply.accept(Call.this, reply);
                }

                @Override
                public void onClose(Status status, Metadata trailers) {
                    if (status.isOk()) ended.complete(null);
                    else ended.completeExceptionally(isClosed && !wasSent ? new Closed("client") : Errors.of(status, trailers, channel.authority(), wasSent));
                }
            }, new Metadata());
            call.request(Integer.MAX_VALUE);
            call.sendMessage(first);
            if (method.getType().clientSendsOneMessage()) call.halfClose();
        }

        void send(Q frame) {
            call.sendMessage(frame);
        }

        void cancel() {
            call.cancel("the client has ended the call", null);
        }

        /** Later calls use a new connection. */
        void leaveServer() {
            leave(channel);
        }
    }

    /** Cancelling the result cancels the call. */
    <Q, R> CompletableFuture<R> once(MethodDescriptor<Q, R> method, Q request, long timeoutMs) {
        return once(method, request, timeoutMs, (reply, term) -> reply);
    }

    <Q, R> CompletableFuture<Answer<R>> onceWithTerm(MethodDescriptor<Q, R> method, Q request, long timeoutMs) {
        return once(method, request, timeoutMs, Answer<R>::new);
    }

    private <Q, R, T> CompletableFuture<T> once(MethodDescriptor<Q, R> method, Q request, long timeoutMs, BiFunction<R, String, T> withTerm) {
        var reply = new AtomicReference<R>();
        var call = new Call<>(method, CallOptions.DEFAULT.withDeadlineAfter(timeoutMs, MILLISECONDS), request, (from, got) -> reply.set(got));
        CompletableFuture<T> result = call.ended.thenApply(ok -> withTerm.apply(Objects.requireNonNull(reply.get(), "the response is missing"), call.term));
        result.whenComplete((ok, error) -> {
            if (result.isCancelled()) call.cancel();
        });
        return result;
    }

    /** Repeats a call that may take effect twice, while it fails with transient errors. */
    <Q, R> CompletableFuture<R> idempotent(MethodDescriptor<Q, R> method, Q request, long timeoutMs) {
        return repeated(timeoutMs, attemptMs -> once(method, request, attemptMs));
    }

    /** Repeats an attempt while it fails with transient errors. It gets its own timeout. */
    static <R> CompletableFuture<R> repeated(long timeoutMs, LongFunction<CompletableFuture<R>> attempt) {
        long deadline = Tasks.now() + timeoutMs;
        return retry(deadline, Errors::isTransient, failures -> attempt.apply(Math.min(Errors.attemptMs(failures), Math.max(1_000, deadline - Tasks.now()))));
    }

    /** An attempt gets the number of earlier ones. */
    static <R> CompletableFuture<R> retry(long deadline, Predicate<GemingaException> repeats, IntFunction<CompletableFuture<R>> attempt) {
        var result = new CompletableFuture<R>();
        new Runnable() {
            private int failures;
            private GemingaException lastError;

            @Override
            public void run() {
                if (result.isDone()) return;
                attempt.apply(failures).thenApply(result::complete).exceptionally(failure -> {
                    GemingaException error = Errors.withLastRefusal(Tasks.cause(failure), lastError);
                    lastError = error;
                    long pauseMs = Errors.pauseMs(failures++, error);
                    if (!repeats.test(error) || Tasks.now() + pauseMs >= deadline) return result.completeExceptionally(error);
                    Tasks.after(pauseMs, this);
                    return false;
                });
            }
        }.run();
        return result;
    }
}
