package dev.lockstep.colo.volume;

import dev.lockstep.block.graph.Gate;

/// One disk of a primary's volume.
///
/// @param name the name of its export
public record VolumeDisk(String name, Gate device) {
    /// What a client sees of a disk before it sends a request.
    public record Description(String name, long sizeBytes, int preferredBlockBytes) {}

    public Description describe() {
        return new Description(name, device.size(), device.capabilities().preferredBlockSize());
    }
}
