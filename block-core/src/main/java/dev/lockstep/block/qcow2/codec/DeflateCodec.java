package dev.lockstep.block.qcow2.codec;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Pool;
import dev.lockstep.block.Zeroes;
import java.nio.ByteBuffer;
import java.util.function.Supplier;
import java.util.zip.DataFormatException;
import java.util.zip.Inflater;

/// Raw deflate. The JDK decompresses. libz compresses, because the JDK cannot limit the window size.
final class DeflateCodec implements ClusterCodec {
    /// log2 of QEMU's window size.
    static final int WINDOW_BITS = 12;

    static final DeflateCodec INSTANCE = new DeflateCodec(Libz::newDeflater);

    private final Pool<Inflater> inflaters = new Pool<>(Pool.CORES, () -> new Inflater(true), Inflater::end);
    private final Pool<RawDeflater> deflaters;

    /// @param newDeflater called on the first compression
    DeflateCodec(Supplier<RawDeflater> newDeflater) {
        deflaters = new Pool<>(Pool.CORES, newDeflater, RawDeflater::close);
    }

    @Override
    public boolean compress(ByteBuffer cluster, ByteBuffer target) throws BlockException {
        return deflaters.use(deflater -> {
            int length = deflater.deflate(cluster, target.slice());
            target.position(target.position() + Math.max(length, 0));
            return length >= 0;
        });
    }

    @Override
    public void decompress(ByteBuffer stored, ByteBuffer cluster) throws BlockException {
        inflaters.use(inflater -> {
            inflate(inflater, stored, cluster);
            return true;
        });
    }

    private static void inflate(Inflater inflater, ByteBuffer stored, ByteBuffer cluster) throws BlockException {
        try {
            inflater.setInput(stored);
            while (cluster.hasRemaining()) {
                if (inflater.inflate(cluster) == 0) {
                    throw damaged("the data ends %d bytes short of a cluster".formatted(cluster.remaining()));
                }
            }
            // QEMU accepts a stream that is too long. One that continues in zeroes has lost the end of its file.
            if (!inflater.finished() && Zeroes.fill(stored) && inflater.inflate(new byte[1]) > 0) {
                throw damaged("its end is missing");
            }
        } catch (DataFormatException e) {
            throw damaged(String.valueOf(e.getMessage()));
        } finally {
            // Also releases the buffer.
            inflater.reset();
        }
    }

    private static BlockException damaged(String why) {
        return new BlockException(Kind.CORRUPT, "the deflate stream is damaged: " + why);
    }
}
