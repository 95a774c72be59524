package dev.lockstep.it;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.fail;

import java.io.BufferedReader;
import java.io.EOFException;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetSocketAddress;
import java.net.SocketAddress;
import java.net.StandardProtocolFamily;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.Channels;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectMapper;

/// A line-based QMP client that shares no code with Lockstep's.
public final class Monitor implements AutoCloseable {
    private static final ObjectMapper JSON = new ObjectMapper();

    private final SocketChannel channel;
    private final BufferedReader reader;
    private final List<JsonNode> events = new ArrayList<>();

    /// Connects to `unix:PATH` or `HOST:PORT` and negotiates capabilities.
    public Monitor(String address) {
        try {
            boolean unix = address.startsWith("unix:");
            int colon = address.lastIndexOf(':');
            SocketAddress target = unix
                    ? UnixDomainSocketAddress.of(address.substring("unix:".length()))
                    : new InetSocketAddress(
                            address.substring(0, colon), Integer.parseInt(address.substring(colon + 1)));
            channel = unix ? SocketChannel.open(StandardProtocolFamily.UNIX) : SocketChannel.open();
            channel.connect(target);
            reader = new BufferedReader(Channels.newReader(channel, StandardCharsets.UTF_8));
            String line = reader.readLine();
            if (line == null) {
                throw new EOFException(address + " hung up");
            }
            JsonNode greeting = JSON.readTree(line);
            assertEquals(true, greeting.path("QMP").has("version"), greeting::toString);
            execute("qmp_capabilities", "{}");
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /// Runs a command that must succeed; arguments are JSON.
    public JsonNode execute(String command, String arguments) {
        JsonNode reply = reply(command, arguments);
        return reply.has("return") ? reply.get("return") : fail(command + ": " + reply);
    }

    /// Runs a command that must fail, and returns the error.
    public JsonNode executeFailing(String command, String arguments) {
        JsonNode reply = reply(command, arguments);
        return reply.has("error") ? reply.get("error") : fail(command + ": " + reply);
    }

    /// Runs a command and returns its reply, whether it is a result or an error.
    public JsonNode attempt(String command, String arguments) {
        return reply(command, arguments);
    }

    /// The events that came before the last reply.
    public List<JsonNode> events() {
        return events;
    }

    public boolean sawEvent(String name) {
        return events.stream().anyMatch(event -> event.path("event").asString().equals(name));
    }

    /// Sends a command without waiting for its reply.
    public void send(String command, String arguments) {
        try {
            String line = "{\"execute\": \"%s\", \"arguments\": %s}\n".formatted(command, arguments);
            channel.write(ByteBuffer.wrap(line.getBytes(StandardCharsets.UTF_8)));
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    private JsonNode reply(String command, String arguments) {
        send(command, arguments);
        try {
            while (true) {
                String received = reader.readLine();
                if (received == null) {
                    throw new EOFException("the monitor hung up");
                }
                JsonNode message = JSON.readTree(received);
                if (!message.has("event")) {
                    return message;
                }
                events.add(message);
            }
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    @Override
    public void close() {
        try {
            channel.close();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
