package dev.lockstep.colo.volume;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import java.nio.ByteBuffer;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.atomic.AtomicReference;

/// The two exports of a read-only volume: a read-only one under its name, and one that ends in [#UNCHANGED].
public final class ReadOnlyExports {
    /// Follows the volume's name for an export that accepts a write only if the volume already has that data, or has
    /// lost the block. QEMU can switch a running drive to it with a mirror job, which needs a writable target.
    public static final String UNCHANGED = "/unchanged";

    private record Derived(Export original, Export readOnly) {}

    /// A client's metadata contexts apply only if all look-ups of its handshake return exports with the same gate.
    private final AtomicReference<Optional<Derived>> latest = new AtomicReference<>(Optional.empty());

    /// Returns the volume that the name of either export selects.
    public static String volumeOf(String export) {
        return export.endsWith(UNCHANGED) ? export.substring(0, export.length() - UNCHANGED.length()) : export;
    }

    /// Returns the export with a name.
    ///
    /// @param writable has the export that the volume would have if it were writable
    public Exports.Answer resolve(Exports writable, String name) {
        Exports.Answer answer = writable.resolve(volumeOf(name));
        if (!(answer instanceof Exports.Found found)) {
            return answer;
        }
        Export export = found.export();
        return new Exports.Found(name.endsWith(UNCHANGED) ? derive(export, name) : readOnly(export));
    }

    private Export readOnly(Export export) {
        return latest.updateAndGet(known -> known.filter(it -> it.original().equals(export))
                        .or(() -> Optional.of(new Derived(export, derive(export, export.name())))))
                .orElseThrow()
                .readOnly();
    }

    private static Export derive(Export export, String name) {
        Gate root = name.endsWith(UNCHANGED)
                ? export.root()
                : Gate.readOnly(export.root().device());
        return new Export(name, "", root, false, 1, false, export.contexts(), export.statistics());
    }

    /// Returns the gate for a connection to any export of a volume, which enforces what that export permits.
    public static Gate gate(Export export, BlockDevice connection) {
        return export.readOnly()
                ? Gate.readOnly(connection)
                : new Gate(export.name().endsWith(UNCHANGED) ? new ComparingDevice(connection) : connection);
    }

    private record ComparingDevice(BlockDevice volume) implements BlockDevice {
        private static final int CHUNK_BYTES = 256 << 10;

        @Override
        public String description() {
            return volume.description();
        }

        @Override
        public long size() {
            return volume.size();
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            volume.read(offset, target);
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            try {
                compare(offset, source.slice());
                source.position(source.limit());
            } catch (BlockException e) {
                if (e.kind() != Kind.IO || offset % BLOCK_BYTES != 0 || source.remaining() > BLOCK_BYTES) {
                    throw e;
                }
                volume.write(offset, source, flags);
                volume.flush();
            }
        }

        private void compare(long offset, ByteBuffer expected) throws BlockException {
            ByteBuffer present = ByteBuffer.allocate(Math.min(CHUNK_BYTES, expected.limit()));
            for (int at = 0; at < expected.limit(); at += CHUNK_BYTES) {
                int length = Math.min(CHUNK_BYTES, expected.limit() - at);
                volume.read(offset + at, present.clear().limit(length));
                if (!present.rewind().equals(expected.slice(at, length))) {
                    throw new BlockException(Kind.READ_ONLY, description() + " is read-only, and has other data");
                }
            }
        }
    }
}
