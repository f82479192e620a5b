package io.geminga.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Has a worker pool call this method of a bean. Returning accepts the message. Throwing counts a failed attempt, after which the message comes again, and
 * {@link RejectMessageException} makes it a dead letter at once. The method returns void, and takes any of these:
 *
 * <ul>
 *   <li>The value: a {@code String}, a {@code byte[]}, or a type as in {@link GemingaTemplate}. A message whose value cannot be decoded is rejected. So is a
 *       tombstone, unless the parameter is an {@code Optional} or has {@code @Payload(required = false)}.
 *   <li>The {@link io.geminga.Message}, or the {@link io.geminga.Received} to settle or answer it.
 *   <li>A {@code @Header}, or the key and the others of {@link GemingaHeaders}. A message is rejected if a required one is missing, or cannot be converted.
 *   <li>{@code @Headers Map<String, String>}, with the first header of each name.
 * </ul>
 *
 * <p>All attributes take placeholders and expressions. An empty one means its property under {@code geminga.listener}, if it has one. Those from {@link #type}
 * to {@link #filter} apply to a subscription that the listener creates.
 */
@Documented
@Target({ElementType.METHOD, ElementType.ANNOTATION_TYPE})
@Retention(RetentionPolicy.RUNTIME)
public @interface GemingaListener {
    /** The name in the {@link GemingaListenerRegistry} and the health report: by default {@code BEAN.METHOD}. */
    String id() default "";

    /** The topics, each with its own pool. An entry may have several, with commas between them. */
    String[] topics();

    /** The subscription, which is like Kafka's consumer group. */
    String subscription() default "";

    /** One of {@code exclusive}, {@code failover}, {@code shared} and {@code key_shared}. */
    String type() default "";

    /** Either {@code earliest} or {@code latest}. */
    String start() default "";

    /** The deliveries after which a message becomes a dead letter. */
    String attemptsMax() default "";

    /** Replaces {@code TOPIC~SUBSCRIPTION~dlq}. */
    String deadLetterTopic() default "";

    /** The condition that messages must match, such as {@code subject MATCHES 'order.*'}. */
    String filter() default "";

    /** The number of calls that run at once for each topic, as far as the subscription's order allows. */
    String concurrency() default "";

    /** The time after which a call is interrupted, such as {@code 30s}. */
    String processingTimeMax() default "";

    /** With {@code true}, each parameter is a {@code List} with an entry for each message, and the call's end applies to them all. */
    String batch() default "";

    /** The most messages in a batch. */
    String batchSize() default "";

    /** The time for which a batch waits for further messages, such as {@code 100ms}. */
    String batchWait() default "";

    /**
     * With {@code true}, the sends of a call and the accept of its messages commit together, or not at all. A {@code Transactional} that means
     * {@link GemingaTransactionManager} does the same. Such a listener cannot take a {@code Received}, whose settles would bypass the transaction.
     */
    String transactional() default "";

    /** With {@code false}, the application starts the listener by its {@link GemingaListenerContainer}. */
    String autoStartup() default "";
}
