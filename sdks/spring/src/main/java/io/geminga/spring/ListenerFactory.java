package io.geminga.spring;

import io.geminga.Client;
import io.geminga.Decoded;
import io.geminga.Subscription;
import io.geminga.Worker;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.springframework.aop.framework.autoproxy.AutoProxyUtils;
import org.springframework.aop.scope.ScopedProxyUtils;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.BeansException;
import org.springframework.beans.factory.BeanInitializationException;
import org.springframework.beans.factory.annotation.BeanFactoryAnnotationUtils;
import org.springframework.beans.factory.config.BeanExpressionContext;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.convert.ApplicationConversionService;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotationUtils;
import org.springframework.core.convert.ConversionException;
import org.springframework.scheduling.annotation.Async;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.annotation.AnnotationTransactionAttributeSource;
import org.springframework.util.ReflectionUtils;
import org.springframework.util.StringUtils;

/** Makes a container for each method with {@link GemingaListener}, or explains why it cannot. */
record ListenerFactory(ConfigurableListableBeanFactory beans, Client client, GemingaProperties.Listener defaults, Serdes serdes,
        GemingaTransactionManager transactions) {

    /** Goes by the beans' types, so that it also finds lazy ones. */
    List<GemingaListenerContainer> containers() {
        var containers = new ArrayList<GemingaListenerContainer>();
        for (String name : beans.getBeanNamesForType(Object.class)) {
            if (ScopedProxyUtils.isScopedTarget(name)) continue;
            Class<?> type = AutoProxyUtils.determineTargetClass(beans, name);
            if (type == null || type.getName().startsWith("org.springframework.") || !AnnotationUtils.isCandidateClass(type, GemingaListener.class)) continue;
            MethodIntrospector.MetadataLookup<GemingaListener> lookup = method -> AnnotatedElementUtils.findMergedAnnotation(method, GemingaListener.class);
            MethodIntrospector.selectMethods(type, lookup).forEach((method, listener) -> {
                Object bean = beans.getBean(name);
                try {
                    containers.add(container(option("id", listener.id(), String.class, name + "." + method.getName()), bean, type, method, listener));
                } catch (IllegalArgumentException | IllegalStateException | ConversionException | BeansException error) {
                    throw new BeanInitializationException("@GemingaListener " + type.getName() + "." + method.getName() + ": " + error.getMessage(), error);
                }
            });
        }
        return containers;
    }

    private GemingaListenerContainer container(String id, Object bean, Class<?> type, Method method, GemingaListener listener) {
        boolean isBatch = option("batch", listener.batch(), Boolean.class, false);
        var signature = new ListenerSignature(method, type, isBatch, serdes, this::resolve);
        TransactionDefinition definition = transaction(type, method, listener);
        if (definition != null && signature.takesReceived()) {
            throw new IllegalArgumentException("its transaction settles the message, so it cannot take a Received: take a Message, and throw"
                    + " RejectMessageException for a dead letter");
        }
        var call = new ListenerCall(bean, invocable(bean, type, method), signature, isBatch, transactions, definition);
        Integer concurrency = option("concurrency", listener.concurrency(), Integer.class, defaults.concurrency());
        int size = option("batchSize", listener.batchSize(), Integer.class, defaults.batchSize());
        Duration wait = option("batchWait", listener.batchWait(), Duration.class, defaults.batchWait());
        var pools = new ArrayList<Interrupts.Waiting<Worker>>();
        for (String topic : topics(listener)) {
            Subscription subscription = subscription(topic, listener);
            if (concurrency != null) subscription.concurrency(concurrency);
            // A worker for batches has one thread.
            if (isBatch) pools.addAll(Collections.nCopies(Objects.requireNonNullElse(concurrency, 1), batches(subscription, call, size, wait)));
            else pools.add(singles(subscription, call));
        }
        return new GemingaListenerContainer(id, option("autoStartup", listener.autoStartup(), Boolean.class, defaults.autoStartup()), pools);
    }

    private static Interrupts.Waiting<Worker> singles(Subscription subscription, ListenerCall call) {
        var serde = call.signature().serde();
        if (serde.isEmpty()) return () -> subscription.run(message -> call.handle(List.of(new Decoded<Object>(null, message))));
        return () -> subscription.run(serde.get(), (value, message) -> call.handle(List.of(new Decoded<>(value, message))));
    }

    private static Interrupts.Waiting<Worker> batches(Subscription subscription, ListenerCall call, int size, Duration wait) {
        var serde = call.signature().serde();
        if (serde.isPresent()) return () -> subscription.runBatches(serde.get(), size, wait, call::handle);
        return () -> subscription.runBatches(size, wait, batch -> call.handle(batch.stream().map(message -> new Decoded<Object>(null, message)).toList()));
    }

    private static Method invocable(Object bean, Class<?> type, Method method) {
        if (AnnotatedElementUtils.hasAnnotation(method, Async.class) || AnnotatedElementUtils.hasAnnotation(type, Async.class)) {
            throw new IllegalArgumentException("with @Async its message would be accepted before the work is done: set concurrency instead");
        }
        if (AopUtils.isCglibProxy(bean) && Modifier.isFinal(method.getModifiers())) {
            throw new IllegalArgumentException("it is final, so its bean's proxy cannot pass the call on: remove final");
        }
        Method invocable = AopUtils.selectInvocableMethod(method, bean.getClass());
        ReflectionUtils.makeAccessible(invocable);
        return invocable;
    }

    /** Returns null unless the listener is transactional. The transaction of its own annotation joins the one that accepts the message. */
    private TransactionDefinition transaction(Class<?> type, Method method, GemingaListener listener) {
        var annotated = new AnnotationTransactionAttributeSource(false).getTransactionAttribute(method, type);
        if (annotated == null || !(manager(annotated.getQualifier()) instanceof GemingaTransactionManager)) {
            return option("transactional", listener.transactional(), Boolean.class, defaults.transactional()) ? TransactionDefinition.withDefaults() : null;
        }
        if (annotated.getPropagationBehavior() != TransactionDefinition.PROPAGATION_REQUIRED) {
            throw new IllegalArgumentException("its sends and its accept share one transaction: leave the propagation of @Transactional out");
        }
        return annotated;
    }

    private TransactionManager manager(String qualifier) {
        if (StringUtils.hasText(qualifier)) return BeanFactoryAnnotationUtils.qualifiedBeanOfType(beans, TransactionManager.class, resolve(qualifier));
        return beans.getBeanProvider(TransactionManager.class).getIfUnique();
    }

    private List<String> topics(GemingaListener listener) {
        List<String> topics = Stream.of(listener.topics()).flatMap(entry -> Stream.of(StringUtils.tokenizeToStringArray(resolve(entry), ","))).distinct().toList();
        if (topics.isEmpty()) throw new IllegalArgumentException("it has no topic: set topics");
        return topics;
    }

    private Subscription subscription(String topic, GemingaListener listener) {
        String name = option("subscription", listener.subscription(), String.class, defaults.subscription());
        if (!StringUtils.hasText(name)) throw new IllegalArgumentException("it has no subscription: set subscription, or geminga.listener.subscription");
        Subscription subscription = client.subscription(topic, name).stopTimeout(defaults.stopTimeout())
                .processingTimeMax(option("processingTimeMax", listener.processingTimeMax(), Duration.class, defaults.processingTimeMax()));
        if (!defaults.create()) return subscription;
        subscription.type(option("type", listener.type(), Subscription.Type.class, defaults.type()))
                .start(option("start", listener.start(), Subscription.Start.class, defaults.start()));
        Integer attemptsMax = option("attemptsMax", listener.attemptsMax(), Integer.class, defaults.attemptsMax());
        if (attemptsMax != null) subscription.attemptsMax(attemptsMax);
        if (defaults.backoff() != null) subscription.backoff(defaults.backoff(), defaults.backoffMax());
        String deadLetterTopic = resolve(listener.deadLetterTopic());
        if (!deadLetterTopic.isEmpty()) subscription.deadLetterTopic(deadLetterTopic);
        String filter = resolve(listener.filter());
        if (!filter.isEmpty()) subscription.filter(filter);
        return subscription;
    }

    private <T> T option(String name, String written, Class<T> type, T otherwise) {
        String text = resolve(written);
        try {
            return text.isEmpty() ? otherwise : ApplicationConversionService.getSharedInstance().convert(text, type);
        } catch (ConversionException error) {
            String wanted = type.isEnum() ? "one of " + List.of(type.getEnumConstants()) : "a value of the type " + type.getSimpleName();
            throw new IllegalArgumentException(name + " is '" + text + "': give " + wanted, error);
        }
    }

    /** An expression's list or array becomes text with commas. */
    private String resolve(String written) {
        String text = beans.resolveEmbeddedValue(written);
        var expressions = beans.getBeanExpressionResolver();
        Object value = expressions == null ? text : expressions.evaluate(text, new BeanExpressionContext(beans, null));
        return value == null ? "" : ApplicationConversionService.getSharedInstance().convert(value, String.class).strip();
    }
}
