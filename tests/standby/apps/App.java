import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.concurrent.locks.LockSupport;

/** The loops of every Java application. */
final class App {
    interface Step {
        void run() throws Exception;
    }

    interface Send {
        void send(byte[] value) throws Exception;
    }

    static void got(byte[] value) {
        System.out.println("got " + new String(value, UTF_8));
    }

    static void repeat(Step step) {
        new Thread(() -> {
            while (true) {
                try {
                    step.run();
                } catch (Exception error) {
                    System.err.println(error);
                }
                LockSupport.parkNanos(500_000_000);
            }
        }).start();
    }

    static void produce(Send producer) {
        repeat(() -> {
            String value = Long.toString(System.currentTimeMillis());
            producer.send(value.getBytes(UTF_8));
            System.out.println("sent " + value);
        });
    }
}
