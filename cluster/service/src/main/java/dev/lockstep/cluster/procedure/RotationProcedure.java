package dev.lockstep.cluster.procedure;

import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.keys.KeyCalls;
import dev.lockstep.cluster.keys.RotationProgress;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;

/// Drives a key rotation through its steps.
public final class RotationProcedure {
    private RotationProcedure() {}

    /// Replaces the cluster's key. Unlike other long work, a rotation proceeds only while this method runs.
    ///
    /// @param connector connects to the host of `client` for each step, because over TCP the last phase ends a
    ///     connection that has used the old key
    /// @param progress receives what remains to be done, after each step
    public static RotationProgress rotate(
            ClusterClient client, Task.Work<ClusterClient> connector, Consumer<String> progress)
            throws IOException, InterruptedException {
        AtomicReference<RotationProgress> last = new AtomicReference<>(client.call(KeyCalls.ROTATE, Call.NOTHING));
        Waiting.until(
                () -> {
                    try (ClusterClient next = connector.run()) {
                        last.set(next.call(
                                KeyCalls.STEP, new KeyCalls.Step(last.get().key())));
                        return last.get().remaining();
                    } catch (QmpException e) {
                        throw e;
                    } catch (IOException e) {
                        throw new IOException(
                                "cannot rotate the key: %s; run the command again".formatted(e.getMessage()), e);
                    }
                },
                progress);
        return Objects.requireNonNull(last.get());
    }
}
