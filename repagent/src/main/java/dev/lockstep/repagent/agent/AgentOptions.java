package dev.lockstep.repagent.agent;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.repagent.Protocol;
import java.nio.file.Files;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;

/// Whose disks an agent protects, and who keeps them.
///
/// @param machine what the hub calls the machine
/// @param hub where the hub listens
/// @param tls what the agent shows to the hub; null is no TLS
/// @param freezeHook a program that has the guest write everything it knows, called with `freeze`
///     before a moment is marked and with `thaw` after that; null if there is none
public record AgentOptions(
        String machine,
        Address hub,
        @Nullable ClientTls tls,
        @Nullable Path freezeHook) {
    /// Checks the name and the hook, and that nobody else reads along.
    ///
    /// @param insecure whether other hosts may
    /// @throws IllegalArgumentException with one sentence
    public static AgentOptions of(
            String machine, Address hub, @Nullable ClientTls tls, @Nullable Path freezeHook, boolean insecure) {
        if (!Protocol.NAME.matcher(machine).matches()) {
            throw new IllegalArgumentException(
                    "the machine's name '%s' is not 1 to 64 of letters, digits, '.', '_' and '-'".formatted(machine));
        }
        if (tls == null && !insecure && !hub.isLoopback()) {
            throw new IllegalArgumentException(
                    "the hub %s is on another host, and nothing would protect what goes there: give".formatted(hub)
                            + " credentials for TLS, or say that it may be insecure");
        }
        if (freezeHook != null && (Files.isDirectory(freezeHook) || !Files.isExecutable(freezeHook))) {
            throw new IllegalArgumentException("the hook %s is no program that can be run".formatted(freezeHook));
        }
        return new AgentOptions(machine, hub, tls, freezeHook);
    }
}
