package io.geminga;

import org.testcontainers.containers.GenericContainer;
import org.testcontainers.containers.wait.strategy.Wait;
import org.testcontainers.images.builder.Transferable;
import org.testcontainers.utility.DockerImageName;

/** A standalone in a container, for a test. It needs {@code org.testcontainers:testcontainers}. Closing it closes its client, and removes the container. */
public final class GemingaContainer extends GenericContainer<GemingaContainer> {
    private static final int PORT = 8650;
    private static final String RESOURCES = "/resources.yaml";

    private Client client;

    /** Prepares a container of this image, such as {@code geminga:VERSION}, for {@code start} or for JUnit's {@code @Container}. */
    public GemingaContainer(String image) {
        super(DockerImageName.parse(image));
        addExposedPort(PORT);
        setWaitStrategy(Wait.forLogMessage("(?s).*geminga is ready.*", 1));
    }

    /** Starts a container of this image, and returns when it is ready. */
    public static GemingaContainer started(String image) {
        var container = new GemingaContainer(image);
        container.start();
        return container;
    }

    /** Sets topics, subscriptions and schemas to create first: the text of a file for {@code geminga apply}. */
    public GemingaContainer withResources(String yaml) {
        return withCopyToContainer(Transferable.of(yaml), RESOURCES).withEnv("GEMINGA_APPLY", RESOURCES);
    }

    /** Returns the running server's address, for {@link Client#builder}. */
    public String address() {
        return "http://" + getHost() + ":" + getMappedPort(PORT);
    }

    /** Returns a client of the running server. */
    public synchronized Client client() {
        if (client == null) client = Client.builder(address()).build();
        return client;
    }

    @Override
    public synchronized void stop() {
        try {
            if (client != null) client.close();
        } finally {
            client = null;
            super.stop();
        }
    }
}
