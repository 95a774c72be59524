package dev.lockstep.control.ondemand;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.FileCalls;
import dev.lockstep.nbd.Exports.Peer;
import dev.lockstep.unix.SocketOwner;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;

/// Recognises an anonymous client on this host by its process.
///
/// A relay's process identifies nobody: it may carry several clients, and a client's next connection may come from
/// another process. A relay has a second socket, to its client, so a process with several counts only if it is a
/// known client.
public final class ClientProcess {
    private ClientProcess() {}

    /// Returns the process that is a connection's client, or null if it is unknown or may be a relay. It may block.
    static @Nullable ProcessHandle of(Peer peer) {
        ProcessHandle process = peer.process();
        if (process == null) {
            return null;
        }
        return isKnownClient(process)
                        || FileCalls.call(() -> SocketOwner.socketsOf(process)).size() == 1
                ? process
                : null;
    }

    /// Returns whether a process is QEMU, which reconnects, or fio, which never disconnects cleanly. It may block.
    public static boolean isKnownClient(ProcessHandle process) {
        String commandLine;
        try {
            // QEMU's `-name process=` replaces the process's name.
            Path file = Path.of("/proc/" + process.pid(), "cmdline");
            commandLine = new String(FileCalls.call(() -> Files.readAllBytes(file)), UTF_8);
        } catch (IOException _) {
            return false;
        }
        String program = commandLine.split("\0", 2)[0];
        String name = program.substring(program.lastIndexOf('/') + 1);
        return name.startsWith("qemu") || name.equals("kvm") || name.equals("fio");
    }
}
