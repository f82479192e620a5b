package io.geminga.spring;

import java.util.Collection;
import java.util.Collections;
import java.util.Map;
import java.util.TreeMap;
import org.springframework.beans.factory.BeanInitializationException;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.context.SmartLifecycle;

/** Has the application's listeners. They start after all beans are ready, and stop before the web server and before any bean is destroyed. */
public final class GemingaListenerRegistry implements SmartInitializingSingleton, SmartLifecycle {
    private static final int PHASE = Integer.MAX_VALUE - 100;

    private final ListenerFactory factory;
    private volatile Map<String, GemingaListenerContainer> containers = Map.of();
    private volatile boolean isRunning;

    GemingaListenerRegistry(ListenerFactory factory) {
        this.factory = factory;
    }

    /** Returns the container of the listener with this {@linkplain GemingaListener#id id}, and throws if there is none. */
    public GemingaListenerContainer getListenerContainer(String id) {
        GemingaListenerContainer container = containers.get(id);
        if (container == null) throw new IllegalArgumentException("no listener has the id " + id + ": give one of " + containers.keySet());
        return container;
    }

    /** Returns all containers, in the order of their ids. */
    public Collection<GemingaListenerContainer> getListenerContainers() {
        return containers.values();
    }

    @Override
    public void afterSingletonsInstantiated() {
        var found = new TreeMap<String, GemingaListenerContainer>();
        for (var container : factory.containers()) {
            if (found.put(container.getId(), container) != null) {
                throw new BeanInitializationException("two methods with @GemingaListener have the id " + container.getId() + ": give one another id");
            }
        }
        containers = Collections.unmodifiableMap(found);
    }

    @Override
    public void start() {
        try {
            containers.values().stream().filter(GemingaListenerContainer::isAutoStartup).forEach(GemingaListenerContainer::start);
        } catch (RuntimeException error) {
            stop();
            throw error;
        }
        isRunning = true;
    }

    /** Waits in the caller's thread, so that Spring's timeout for a phase cannot close a database under a running call. */
    @Override
    public void stop() {
        containers.values().forEach(GemingaListenerContainer::beginStop);
        containers.values().forEach(GemingaListenerContainer::stop);
        isRunning = false;
    }

    @Override
    public boolean isRunning() {
        return isRunning;
    }

    @Override
    public int getPhase() {
        return PHASE;
    }
}
