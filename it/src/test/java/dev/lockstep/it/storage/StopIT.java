package dev.lockstep.it.storage;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.PeerServer;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Stops servers that have unflushed writes on slow or failing storage.
@NeedsPeers
class StopIT {
    @TempDir
    Path directory;

    @ParameterizedTest
    @ValueSource(strings = {"qcow2", "vdi"})
    void a_stop_waits_beyond_its_time_limit_for_the_tables_of_an_image(String format) throws IOException {
        String image = file("image");
        Peer.run("qemu-img", "create", "-f", format, image, "4M").expectSuccess();
        Peer.run("truncate", "-s", "16M", image).expectSuccess();
        try (PeerServer storage = storage(image, "if rm %s; then sleep 8; fi".formatted(file("slow")));
                Lockstep server = Lockstep.start(
                        Map.of("LOCKSTEP_JAVA_OPTS", "-Dlockstep.stopTimeout=4"),
                        "nbd -t -k %s -f %s %s"
                                .formatted(file("export"), format, storage.uri())
                                .split(" "))) {
            write(server);
            Peer.run("touch", file("slow")).expectSuccess();
            assertEquals(0, server.terminate(), server::errors);
        }
        Peer.run("qemu-io", "-r", "-f", format, "-c", "read -P 7 0 1", image).expectSuccess();
    }

    @Test
    void an_agent_reports_a_failed_flush() throws IOException {
        Peer.run("truncate", "-s", "16M", file("image")).expectSuccess();
        try (PeerServer storage = storage(file("image"), "test ! -e " + file("broken"));
                Lockstep agent =
                        Lockstep.start("agent --name vm1 --hub unix:%s --export unix:%s --state %s -f raw --disk vm1=%s"
                                .formatted(file("hub"), file("export"), file("state"), storage.uri())
                                .split(" "))) {
            Peer.run("touch", file("broken")).expectSuccess();
            write(agent);
            assertEquals(1, agent.terminate(), agent::errors);
            assertTrue(agent.errors().contains("flush"), agent::errors);
        }
    }

    /// Serves a file, and runs a shell command for each flush.
    private PeerServer storage(String image, String flush) {
        return PeerServer.startIn(
                directory,
                "nbdkit",
                "-f",
                "-U",
                "SOCKET",
                "eval",
                "get_size=echo 16M",
                "pread=dd if=%s skip=$4 count=$3 iflag=count_bytes,skip_bytes".formatted(image),
                "pwrite=dd of=%s seek=$4 conv=notrunc oflag=seek_bytes".formatted(image),
                "flush=" + flush);
    }

    private String file(String name) {
        return directory.resolve(name).toString();
    }

    private static void write(Lockstep server) throws IOException {
        try (RemoteDevice client = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(server.uri())))) {
            client.write(0, ByteBuffer.allocate(512).put(0, (byte) 7), WriteFlag.NONE);
        }
    }
}
