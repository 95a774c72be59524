package dev.lockstep.cluster.call;

import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.control.command.ArgumentRecord;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.time.Duration;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A connection to a host's monitor or control socket. Thread-safe.
@FunctionalInterface
public interface Connection extends AutoCloseable {
    /// Returns a connection over a client, which it closes.
    static Connection over(QmpClient client) {
        return over(client, null);
    }

    /// Returns a connection over a client, which it closes.
    ///
    /// @param limit the time-out of every command; null for that of each call
    static Connection over(QmpClient client, @Nullable Duration limit) {
        return new Connection() {
            @Override
            public JsonNode execute(String command, ObjectNode arguments, Duration timeout)
                    throws IOException, InterruptedException {
                return client.execute(command, arguments, limit == null ? timeout : limit);
            }

            @Override
            public void close() {
                client.close();
            }
        };
    }

    /// Returns a connection to a monitor in this process. Its commands run on the caller's thread, without a time-out.
    static Connection to(QmpServer monitor) {
        return (command, arguments, _) -> monitor.execute(command, arguments);
    }

    JsonNode execute(String command, ObjectNode arguments, Duration timeout) throws IOException, InterruptedException;

    /// Sends a call. It omits the arguments that have their default, which an earlier release may not know.
    default <A extends Record, R> R call(Call<A, R> call, A arguments) throws IOException, InterruptedException {
        return RecordJson.read(execute(call.name(), ArgumentRecord.write(arguments), call.timeout()), call.result());
    }

    /// Ends the connection, and the wait of its calls.
    @Override
    default void close() {}
}
