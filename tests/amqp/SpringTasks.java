import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import org.springframework.amqp.AmqpException;
import org.springframework.amqp.core.AnonymousQueue;
import org.springframework.amqp.core.Binding;
import org.springframework.amqp.core.BindingBuilder;
import org.springframework.amqp.core.Queue;
import org.springframework.amqp.core.TopicExchange;
import org.springframework.amqp.rabbit.annotation.EnableRabbit;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.amqp.rabbit.config.SimpleRabbitListenerContainerFactory;
import org.springframework.amqp.rabbit.connection.CachingConnectionFactory;
import org.springframework.amqp.rabbit.core.RabbitAdmin;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** A Spring AMQP application with default settings, and with the variables and files of celery_tasks.py. It sends, and it listens. */
@Configuration(proxyBeanMethods = false)
@EnableRabbit
public class SpringTasks {
    private static final Path WORK = Path.of(System.getenv("WORK"));

    @Bean
    CachingConnectionFactory connections() {
        CachingConnectionFactory connections = new CachingConnectionFactory("127.0.0.1");
        connections.setAddresses(System.getenv("BROKERS"));
        return connections;
    }

    @Bean
    RabbitAdmin admin(CachingConnectionFactory connections) {
        return new RabbitAdmin(connections);
    }

    @Bean
    SimpleRabbitListenerContainerFactory rabbitListenerContainerFactory(CachingConnectionFactory connections) {
        SimpleRabbitListenerContainerFactory containers = new SimpleRabbitListenerContainerFactory();
        containers.setConnectionFactory(connections);
        return containers;
    }

    @Bean
    TopicExchange exchange() {
        return new TopicExchange("spring");
    }

    @Bean
    Queue tasks() {
        return new Queue("spring.tasks");
    }

    @Bean
    Binding binding() {
        return BindingBuilder.bind(tasks()).to(exchange()).with("task.#");
    }

    /** Exclusive and auto-delete, so it is declared again under the same name at every new connection. */
    @Bean
    Queue questions() {
        return new AnonymousQueue();
    }

    @RabbitListener(queues = "spring.tasks")
    public void work(String number) throws IOException {
        note("done", number);
    }

    @RabbitListener(queues = "#{questions.name}")
    public String answer(String question) {
        return question + "!";
    }

    private static void note(String file, String number) throws IOException {
        Files.writeString(WORK.resolve(file), number + "\n", StandardOpenOption.CREATE, StandardOpenOption.APPEND);
    }

    public static void main(String[] args) throws Exception {
        AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext(SpringTasks.class);
        RabbitTemplate template = new RabbitTemplate(context.getBean(CachingConnectionFactory.class));
        for (int number = 0; !Files.exists(WORK.resolve("stop")); Thread.sleep(40)) {
            try {
                template.convertAndSend("spring", "task.small", Integer.toString(number));
                note("sent", Integer.toString(number++));
            } catch (AmqpException refused) {
                System.err.println("task " + number + " was refused: " + refused);
            }
        }
        // By direct reply-to. Until the listener has recovered, its queue may be missing.
        String questions = context.getBean("questions", Queue.class).getName();
        Object reply = null;
        while (reply == null) reply = template.convertSendAndReceive(questions, "stopped");
        System.out.println(reply);
    }
}
