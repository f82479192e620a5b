package io.geminga.spring;

import io.geminga.Client;
import io.geminga.GemingaException;
import io.geminga.Transaction;
import java.time.Duration;
import java.util.Optional;
import org.springframework.transaction.CannotCreateTransactionException;
import org.springframework.transaction.InvalidIsolationLevelException;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionSystemException;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.support.AbstractPlatformTransactionManager;
import org.springframework.transaction.support.DefaultTransactionStatus;
import org.springframework.transaction.support.SmartTransactionObject;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Binds a {@link Transaction} to the thread, so that the sends of {@link GemingaTemplate} take part in it.
 *
 * <p>Its bean is no default candidate: name it, as in {@code @Transactional(GemingaTransactionManager.NAME)}. Without a name, {@code Transactional} means this
 * manager only in an application that has no other. A database's transaction is independent of this one, and commits first if it is the inner one.
 *
 * <p>A commit throws {@link UnexpectedRollbackException} if nothing took effect, and {@link TransactionSystemException} if its outcome is unknown.
 */
@SuppressWarnings("serial")
public final class GemingaTransactionManager extends AbstractPlatformTransactionManager {
    /** The name of the bean. */
    public static final String NAME = "gemingaTransactionManager";

    private static final class Bound {
        final Transaction transaction;
        boolean isRollbackOnly;

        Bound(Transaction transaction) {
            this.transaction = transaction;
        }
    }

    /** One caller's view of the thread's transaction, which is null if there is none. */
    private static final class Participant implements SmartTransactionObject {
        Bound bound;

        @Override
        public boolean isRollbackOnly() {
            return bound != null && bound.isRollbackOnly;
        }
    }

    private final transient Client client;
    private final transient GemingaProperties.Transaction options;

    /** Makes a manager of this client's transactions. */
    public GemingaTransactionManager(Client client, GemingaProperties.Transaction options) {
        this.client = client;
        this.options = options;
        // The thread's synchronizations, such as the connection of a JdbcTemplate, belong to the database's manager.
        setTransactionSynchronization(SYNCHRONIZATION_NEVER);
    }

    /** Returns this thread's transaction, for the SDK's own calls. The manager ends it. */
    public Optional<Transaction> current() {
        return Optional.ofNullable(bound()).map(bound -> bound.transaction);
    }

    private Bound bound() {
        return (Bound) TransactionSynchronizationManager.getResource(client);
    }

    @Override
    protected Object doGetTransaction() {
        var participant = new Participant();
        participant.bound = bound();
        return participant;
    }

    @Override
    protected boolean isExistingTransaction(Object participant) {
        return ((Participant) participant).bound != null;
    }

    @Override
    protected void doBegin(Object participant, TransactionDefinition definition) {
        int isolation = definition.getIsolationLevel();
        if (isolation != TransactionDefinition.ISOLATION_DEFAULT && isolation != TransactionDefinition.ISOLATION_READ_COMMITTED) {
            throw new InvalidIsolationLevelException("Geminga's transactions are read committed: leave the isolation level out");
        }
        int seconds = determineTimeout(definition);
        var builder = client.transaction().namespace(options.namespace())
                .timeout(seconds == TransactionDefinition.TIMEOUT_DEFAULT ? options.timeout() : Duration.ofSeconds(seconds));
        try {
            var bound = new Bound(Interrupts.unchecked(builder::begin));
            ((Participant) participant).bound = bound;
            TransactionSynchronizationManager.bindResource(client, bound);
        } catch (GemingaException error) {
            throw new CannotCreateTransactionException(error.getMessage(), error);
        }
    }

    @Override
    protected Object doSuspend(Object participant) {
        ((Participant) participant).bound = null;
        return TransactionSynchronizationManager.unbindResource(client);
    }

    @Override
    protected void doResume(Object participant, Object suspended) {
        TransactionSynchronizationManager.bindResource(client, suspended);
    }

    @Override
    protected void doCommit(DefaultTransactionStatus status) {
        try {
            ((Participant) status.getTransaction()).bound.transaction.commit();
        } catch (GemingaException.Indeterminate error) {
            throw new TransactionSystemException(error.getMessage(), error);
        } catch (GemingaException error) {
            throw new UnexpectedRollbackException(error.getMessage(), error);
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
            throw new TransactionSystemException("the commit was interrupted, so its outcome is unknown", interrupt);
        }
    }

    @Override
    protected void doRollback(DefaultTransactionStatus status) {
        ((Participant) status.getTransaction()).bound.transaction.close();
    }

    @Override
    protected void doSetRollbackOnly(DefaultTransactionStatus status) {
        ((Participant) status.getTransaction()).bound.isRollbackOnly = true;
    }

    /** An interrupted commit may have left the transaction open. */
    @Override
    protected void doCleanupAfterCompletion(Object participant) {
        ((Bound) TransactionSynchronizationManager.unbindResource(client)).transaction.close();
    }
}
