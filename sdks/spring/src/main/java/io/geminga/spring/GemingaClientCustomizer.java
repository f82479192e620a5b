package io.geminga.spring;

import io.geminga.Client;

/** A bean that sets the client's options that have no property, such as a token supplier or a meter provider. */
@FunctionalInterface
public interface GemingaClientCustomizer {
    /** Is called after the properties are applied. */
    void customize(Client.Builder builder);
}
