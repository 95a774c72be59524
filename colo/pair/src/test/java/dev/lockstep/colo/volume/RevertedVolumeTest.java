package dev.lockstep.colo.volume;

import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.link.VolumeIdentity;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.Test;

/// A host learns of a revert only from the next route, and may have a client that the primary did not know of.
class RevertedVolumeTest {
    private static final int BYTES = 4096;

    private record Reader(BlockDevice disk) implements Route {
        @Override
        public BlockDevice reader(int index) {
            return disk;
        }

        @Override
        public Writer openWriter(String host, Nonce group, long heldTerm) {
            return new Writer(1, List.of(disk));
        }

        @Override
        public boolean isLocal() {
            return true;
        }

        @Override
        public boolean confirmsFailure(BlockDevice device, BlockException error) {
            return true;
        }
    }

    @Test
    void only_a_client_that_has_used_the_disk_before_a_revert_is_disconnected() throws IOException {
        SharedServer server = SharedServer.forHost(Address.loopback(), PairTls.NONE);
        HostVolume host = new HostVolume("vm1", VolumeIdentity.NONE, "a", server, PairTls.NONE, Long.MAX_VALUE);
        Volume volume = host.volume();
        try (BlockDevice disk = new MemoryDevice(BYTES)) {
            volume.offer(List.of(new VolumeDisk.Description("vm1", BYTES, BYTES)));
            volume.useRoute(new Reader(disk), Identity.first(new Nonce(0, 1)), Optional.empty(), System.nanoTime());
            host.clients().listen();
            try (RemoteDevice client = RemoteDevice.open(RemoteOptions.of(server.uri("vm1")))) {
                volume.noteRevert(7);
                client.read(0, ByteBuffer.allocate(BYTES));
                volume.noteRevert(7);
                client.read(0, ByteBuffer.allocate(BYTES));
                volume.noteRevert(9);
                assertThrows(BlockException.class, () -> client.read(0, ByteBuffer.allocate(BYTES)));
            }
        } finally {
            host.close(() -> {});
            server.close();
        }
    }
}
