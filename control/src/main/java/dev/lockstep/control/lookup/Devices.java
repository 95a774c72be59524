package dev.lockstep.control.lookup;

import dev.lockstep.block.graph.ClientWrites;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.nbd.RequestStatistics;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;

/// The daemon's devices, by ID. Thread-safe.
@SuppressWarnings("InvalidBlockTag")
public final class Devices {
    private final Graph graph;
    private final Map<String, Device> byId = new ConcurrentSkipListMap<>();
    private final AtomicLong idsGiven = new AtomicLong();

    /// The counterpart of a QEMU guest device: a user of a node, with an ID that commands accept.
    ///
    /// @param driver the device model
    /// @param edge the edge to the disk, possibly shared with another device; null without a medium
    /// @param statistics holds the configured histograms; there is no guest whose requests it could
    ///     count
    /// @param iothread the iothread of the device and of those on its bus; null for any
    public record Device(
            String id,
            String driver,
            @Nullable Gate edge,
            RequestStatistics statistics,
            @Nullable String iothread) {
        /// Returns a copy with another disk, or none.
        public Device with(@Nullable Gate other) {
            return new Device(id, driver, other, statistics, iothread);
        }
    }

    public Devices(Graph graph) {
        this.graph = graph;
    }

    /// Returns the edge to a device's disk, or null if there is no such device or it is empty.
    @Nullable
    public Gate edge(String id) {
        Device device = byId.get(id);
        return device == null ? null : device.edge();
    }

    /// Returns the device's name as a user in the graph.
    public static String user(String id) {
        return "device '%s'".formatted(id);
    }

    /// Generates an ID for an unnamed device. Users cannot choose an ID of this form.
    public String freshId() {
        return "#device" + idsGiven.getAndIncrement();
    }

    public void add(Device device) {
        byId.put(device.id(), device);
    }

    @Nullable
    public Device find(String id) {
        return byId.get(id);
    }

    public List<Device> all() {
        return List.copyOf(byId.values());
    }

    /// Inserts a disk into an empty device.
    public void insert(Device device, Gate edge) {
        add(device.with(edge));
    }

    /// Removes the disk from a device and from those that share it, and disconnects it.
    public void empty(Device device) {
        Gate edge = device.edge();
        if (edge != null) {
            byId.replaceAll((_, each) -> edge.equals(each.edge()) ? each.with(null) : each);
            ClientWrites.disconnect(graph, edge);
        }
    }

    /// Removes a device and those that share its disk, and disconnects the disk.
    ///
    /// @return whether the device existed
    public boolean remove(String id) {
        Device device = byId.remove(id);
        if (device != null && device.edge() != null) {
            byId.values().removeIf(other -> device.edge().equals(other.edge()));
            ClientWrites.disconnect(graph, device.edge());
        }
        return device != null;
    }
}
