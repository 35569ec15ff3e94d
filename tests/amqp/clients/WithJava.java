import static java.nio.charset.StandardCharsets.UTF_8;

import com.rabbitmq.client.AMQP.BasicProperties;
import com.rabbitmq.client.Channel;
import com.rabbitmq.client.Connection;
import com.rabbitmq.client.ConnectionFactory;
import com.rabbitmq.client.GetResponse;
import com.rabbitmq.client.RpcClient;
import java.math.BigDecimal;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;

/** Uses RabbitMQ's Java client for confirms, transactions and RPC. Takes the broker's URL. */
public final class WithJava {
    public static void main(String[] arguments) throws Exception {
        ConnectionFactory factory = new ConnectionFactory();
        factory.setUri(arguments[0]);
        try (Connection connection = factory.newConnection("with-java")) {
            fanOutWithConfirms(connection.createChannel());
            moveInTransaction(connection.createChannel());
            call(connection.createChannel(), connection.createChannel());
        }
    }

    private static void fanOutWithConfirms(Channel channel) throws Exception {
        channel.exchangeDeclare("java.news", "fanout", true);
        BlockingQueue<Object> prices = new LinkedBlockingQueue<>();
        for (String type : List.of("classic", "quorum")) {
            String queue = "java." + type;
            channel.queueDeclare(queue, true, false, false, Map.of("x-queue-type", type));
            channel.queueBind(queue, "java.news", "");
            channel.basicConsume(
                    queue,
                    true,
                    (tag, delivery) -> prices.add(delivery.getProperties().getHeaders().get("price")),
                    tag -> {});
        }
        BigDecimal price = new BigDecimal("19.99");
        BasicProperties properties =
                new BasicProperties.Builder().deliveryMode(2).headers(Map.of("price", price)).build();
        channel.confirmSelect();
        for (int number = 0; number < 100; number++) {
            channel.basicPublish("java.news", "", properties, new byte[number]);
        }
        channel.waitForConfirmsOrDie();
        for (int number = 0; number < 200; number++) {
            expect(price, prices.take());
        }
    }

    private static void moveInTransaction(Channel channel) throws Exception {
        String from = channel.queueDeclare().getQueue();
        String to = channel.queueDeclare().getQueue();
        channel.basicPublish("", from, null, "order".getBytes(UTF_8));
        channel.txSelect();
        GetResponse order = channel.basicGet(from, false);
        channel.basicAck(order.getEnvelope().getDeliveryTag(), false);
        channel.basicPublish("", to, null, order.getBody());
        expect(null, channel.basicGet(to, true));
        channel.txCommit();
        channel.basicRecover();
        expect(null, channel.basicGet(from, true));
        expect("order", new String(channel.basicGet(to, true).getBody(), UTF_8));
    }

    /** The library's RpcClient uses direct reply-to. */
    private static void call(Channel client, Channel server) throws Exception {
        String requests = server.queueDeclare().getQueue();
        server.basicConsume(
                requests,
                true,
                (tag, request) -> {
                    BasicProperties asked = request.getProperties();
                    BasicProperties reply =
                            new BasicProperties.Builder().correlationId(asked.getCorrelationId()).build();
                    server.basicPublish("", asked.getReplyTo(), reply, request.getBody());
                },
                tag -> {});
        expect("echo", new RpcClient(client, "", requests).stringCall("echo"));
    }

    private static void expect(Object expected, Object actual) {
        if (!java.util.Objects.equals(expected, actual)) {
            throw new AssertionError("expected " + expected + ", got " + actual);
        }
    }
}
