package io.geminga;

import geminga.v1.MessagesGrpc;
import geminga.v1.SendRequest;
import geminga.v1.Sent;
import io.geminga.GemingaException.Refused;
import java.util.Objects;
import java.util.regex.Pattern;

/** Sends the replies to requests. */
final class Replies {
    /** An AMQP caller's address has a prefix, and no namespace. */
    private static final Pattern INBOX = Pattern.compile("([^/]+/[^/]+/)?[^/]*(inbox~[0-9a-f]{32}~[0-9a-f]{32})");

    private Replies() {}

    /** Returns whether the caller still waited. */
    static boolean send(Client client, Received request, Message reply) throws InterruptedException {
        // With any other address, a caller could publish under this worker's grants.
        var address = INBOX.matcher(request.header("reply-to").orElse(""));
        if (!address.matches()) throw new Refused(Reason.INVALID_REQUEST, "the header reply-to names no inbox: publish the reply to the queue that it names");
        String inbox = Objects.requireNonNullElse(address.group(1), Arguments.namespaceOf(request.topic()) + "/") + address.group(2);
        var message = Tracing.inject(reply).toBuilder();
        request.header("correlation-id").ifPresent(id -> message.putHeaders("correlation-id", id));
        request.wire.getOtherHeadersList().stream().filter(binary -> binary.getName().equals("correlation-id")).forEach(message::addOtherHeaders);
        var send = SendRequest.newBuilder().setTopic(inbox).addMessages(message).build();
        Producer.checkSize(send.getMessages(0));
        try {
            Sent sent = Tasks.await(Connection.repeated(client.openTimeoutMs, attemptMs -> client.heldSchemas.before(inbox, send.getMessages(0), attemptMs,
                    () -> client.connection.once(MessagesGrpc.getSendMethod(), send, attemptMs)))).getReceipts(0);
            if (!sent.getReason().isEmpty()) throw SendQueue.refusal(sent);
            return true;
        } catch (Refused refused) {
            if (refused.is(Reason.INBOX_GONE)) return false;
            throw refused;
        }
    }
}
