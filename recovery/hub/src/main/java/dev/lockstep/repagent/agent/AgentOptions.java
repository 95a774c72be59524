package dev.lockstep.repagent.agent;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.repagent.Protocol;
import java.nio.file.Files;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;

/// The configuration of an agent.
///
/// @param machine the name of the machine on the hub
/// @param hub the hub's address for agents
/// @param tls the agent's TLS credentials; null for no TLS
/// @param freezeHook a program that is called with `freeze` before a quiesced recovery point and with `thaw` after
///     it; null if there is none
public record AgentOptions(
        String machine,
        Address hub,
        @Nullable ClientTls tls,
        @Nullable Path freezeHook) {
    /// Validates the name and the hook, and rejects a remote hub without TLS.
    ///
    /// @param insecure whether to allow a remote hub without TLS
    /// @throws IllegalArgumentException with a message for the operator
    public static AgentOptions of(
            String machine, Address hub, @Nullable ClientTls tls, @Nullable Path freezeHook, boolean insecure) {
        if (!Protocol.NAME.matcher(machine).matches()) {
            throw new IllegalArgumentException(
                    "invalid machine name '%s': use 1 to 64 letters, digits, '.', '_' and '-'".formatted(machine));
        }
        if (tls == null && !insecure && !hub.isLoopback()) {
            throw new IllegalArgumentException(
                    "the hub %s is on another host, and the connection would not be encrypted.".formatted(hub)
                            + " Configure TLS, or pass --insecure (insecure=on in the daemon)");
        }
        if (freezeHook != null && (Files.isDirectory(freezeHook) || !Files.isExecutable(freezeHook))) {
            throw new IllegalArgumentException("the freeze hook %s is not an executable file".formatted(freezeHook));
        }
        return new AgentOptions(machine, hub, tls, freezeHook);
    }
}
