package io.geminga;

import geminga.v1.HoldTransactionReply;
import geminga.v1.HoldTransactionRequest;
import geminga.v1.TransactionsGrpc;
import io.grpc.CallOptions;

/** Keeps a {@code Hold} call open, without which the server aborts a held transaction. Most transactions end before the first one. */
final class Hold {
    private static final long TICK_MS = 200;
    private static final int SILENT_TICKS = 15;

    private final Connection connection;
    private final HoldTransactionRequest request;
    private Connection.Call<HoldTransactionRequest, HoldTransactionReply> call;
    private int silentTicks;
    private boolean isEnded;

    Hold(Connection connection, String txn) {
        this.connection = connection;
        request = HoldTransactionRequest.newBuilder().setTxn(txn).build();
    }

    void start() {
        Tasks.after(TICK_MS, this::tick);
    }

    synchronized void end() {
        isEnded = true;
        if (call != null) call.cancel();
    }

    private synchronized void tick() {
        if (isEnded) return;
        Tasks.after(TICK_MS, this::tick);
        if (call != null && !call.ended.isDone()) {
            if (++silentTicks < SILENT_TICKS) return;
            call.cancel();
            call.leaveServer();
        }
        silentTicks = 0;
        call = connection.new Call<>(TransactionsGrpc.getHoldMethod(), CallOptions.DEFAULT, request, (from, reply) -> onReply());
        call.ended.exceptionally(failure -> {
            GemingaException error = Tasks.cause(failure);
            // An expired token may be replaced in time.
            if (error.retry() == Retry.NEVER && !error.is(Reason.UNAUTHENTICATED)) end();
            return null;
        });
    }

    private synchronized void onReply() {
        silentTicks = 0;
    }
}
