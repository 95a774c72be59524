package dev.lockstep.cluster.simulation;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Simulation;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.ResizableFilter;
import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;

/// Lets simulated threads use real files, such as a backup repository. A killed process releases its descriptors, and
/// with them its locks.
public final class SimulatedFiles implements Simulation.Hooks {
    private final Map<Path, SimulatedFileServer> servers = new TreeMap<>();

    /// Replaces the hooks of this JVM. Call it inside a simulation, of which only one runs at a time.
    public static SimulatedFiles install() {
        SimulatedFiles files = new SimulatedFiles();
        Simulation.install(files);
        return files;
    }

    SimulatedFileServer server(Path directory) {
        return servers.computeIfAbsent(directory, _ -> new SimulatedFileServer());
    }

    @Override
    public boolean isActive() {
        return Simulator.find() != null;
    }

    @Override
    public void closeOnKill(Closeable descriptor) {
        Simulator simulator = Simulator.current();
        simulator.running().onKill(() -> {
            try {
                descriptor.close();
            } catch (IOException e) {
                simulator.fail(e);
            }
        });
    }

    @Override
    public void access(Path file, long writtenBytes) throws BlockException {
        for (Path directory : List.copyOf(servers.keySet())) {
            if (file.startsWith(directory)) {
                server(directory).access(writtenBytes);
            }
        }
    }

    @Override
    public BlockDevice filter(Path file, BlockDevice device) {
        return new ResizableFilter(device) {
            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                access(file, 0);
                child.read(offset, target);
            }

            @Override
            public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                access(file, source.remaining());
                child.write(offset, source, flags);
            }

            @Override
            public boolean readNow(long offset, ByteBuffer target) {
                return false;
            }

            @Override
            public boolean writeNow(long offset, ByteBuffer source) {
                return false;
            }

            @Override
            public void close() throws BlockException {
                child.close();
            }
        };
    }
}
