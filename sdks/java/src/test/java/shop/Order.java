package shop;

import java.util.List;

/** The type of the shared suite's typed values. Its package gives its Avro schema the name {@code shop.Order}. */
public record Order(long id, String customer, List<String> items, double total) {}
