import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BiConsumer;

/** The receipts that a peer owes. One that fails, fails the run. */
final class Receipts implements BiConsumer<Object, Throwable> {
    /** One more than are owed, until the sender has finished. */
    private final AtomicLong owed = new AtomicLong(1);
    private final CompletableFuture<Void> done = new CompletableFuture<>();

    void expect(CompletableFuture<?> receipt) {
        if (done.isCompletedExceptionally()) done.join();
        owed.incrementAndGet();
        receipt.whenComplete(this);
    }

    @Override
    public void accept(Object receipt, Throwable failure) {
        if (failure != null) done.completeExceptionally(failure);
        else if (owed.decrementAndGet() == 0) done.complete(null);
    }

    void await() throws Exception {
        accept(null, null);
        done.get(Machine.TIMEOUT, TimeUnit.SECONDS);
    }
}
