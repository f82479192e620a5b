/**
 * Geminga for Spring Boot. Send with {@link io.geminga.spring.GemingaTemplate}, receive with {@link io.geminga.spring.GemingaListener}, and configure both with
 * {@link io.geminga.spring.GemingaProperties}. The {@link io.geminga.Client} is a bean too, for all other calls.
 */
package io.geminga.spring;
