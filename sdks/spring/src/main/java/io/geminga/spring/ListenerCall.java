package io.geminga.spring;

import io.geminga.Decoded;
import io.geminga.Received;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.List;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.util.ReflectionUtils;

/** Calls a listener's method with one message or a batch. The definition is null unless it is transactional. */
record ListenerCall(Object bean, Method method, ListenerSignature signature, boolean isBatch, GemingaTransactionManager transactions,
        TransactionDefinition definition) {

    void handle(List<Decoded<Object>> deliveries) throws Exception {
        var messages = new ArrayList<Received>(deliveries.size());
        var rows = new ArrayList<Object[]>(deliveries.size());
        for (Decoded<Object> delivery : deliveries) {
            try {
                rows.add(signature.arguments(delivery));
                messages.add(delivery.message());
            } catch (RejectMessageException unfit) {
                delivery.message().reject(unfit.getMessage());
            }
        }
        if (messages.isEmpty()) return;
        Object[] arguments = isBatch ? columns(rows) : rows.getFirst();
        try {
            if (definition == null) invoke(arguments);
            else invokeInTransaction(arguments, messages);
        } catch (RejectMessageException rejection) {
            messages.forEach(message -> message.reject(rejection.getMessage()));
        }
    }

    private Object[] columns(List<Object[]> rows) {
        var columns = new Object[method.getParameterCount()];
        for (int i = 0; i < columns.length; i++) {
            var column = new ArrayList<Object>(rows.size());
            for (Object[] row : rows) column.add(row[i]);
            columns[i] = column;
        }
        return columns;
    }

    /** The accepts come last, since a message's first settle wins, and the method may still reject it. */
    private void invokeInTransaction(Object[] arguments, List<Received> messages) throws Exception {
        TransactionStatus status = transactions.getTransaction(definition);
        try {
            invoke(arguments);
            messages.forEach(transactions.current().orElseThrow()::accept);
        } catch (Exception | Error error) {
            transactions.rollback(status);
            throw error;
        }
        transactions.commit(status);
    }

    private void invoke(Object[] arguments) throws Exception {
        try {
            method.invoke(bean, arguments);
        } catch (InvocationTargetException thrown) {
            ReflectionUtils.rethrowException(thrown.getTargetException());
        }
    }
}
