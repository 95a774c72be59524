package dev.lockstep.cluster.mount;

import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.runtime.Task;
import dev.lockstep.unix.MountTable;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Optional;

/// Removes the mounts of a mapping, and its device with the last one.
record Unmounter(Mapping mapping, MountHost host) {
    private static final Duration FORCED_SYNC_TIMEOUT = Duration.ofSeconds(10);

    /// Removes some mounts, or changes nothing. Returns whether the device is removed too.
    ///
    /// @param chosen oldest first
    boolean unmount(List<MountTable.Entry> chosen) throws IOException, InterruptedException {
        List<MountTable.Entry> before = mapping.mounts();
        if (!before.isEmpty() && chosen.equals(before)) {
            mapping.requireUnused();
        }
        try {
            for (MountTable.Entry mount : chosen.reversed()) {
                FileSystem.unmount(mount, false);
            }
            boolean wasLast = mapping.mounts().isEmpty();
            if (wasLast) {
                mapping.removeDevice();
            }
            return wasLast;
        } catch (IOException e) {
            // A user has appeared since the search, or is of a kind that it cannot find.
            try {
                for (MountTable.Entry mount : before) {
                    restore(mount);
                }
            } catch (IOException next) {
                throw new IOException(
                        "%s. Its mounts cannot be restored: %s".formatted(e.getMessage(), next.getMessage()), e);
            }
            throw e;
        }
    }

    private void restore(MountTable.Entry mount) throws IOException, InterruptedException {
        List<MountTable.Entry> present = mapping.mounts();
        if (present.stream().anyMatch(it -> it.path().equals(mount.path()))) {
            return;
        }
        Optional<MountTable.Entry> whole =
                present.stream().filter(it -> it.root().equals("/")).findFirst();
        String options = mount.options() + "," + host.mountOptions();
        if (whole.isPresent()) {
            Programs.run("mount", "--bind", "-o", options, whole.get().path() + mount.root(), mount.path());
        } else if (mount.root().equals("/")) {
            mapping.fileSystem()
                    .mount(
                            Path.of(mount.path()),
                            mount.type(),
                            List.of(String.join(",", mount.superOptions()), options));
        } else {
            throw new IOException("%s showed only a part of the file system".formatted(mount.path()));
        }
    }

    /// Returns why only the orchestrator may remove the mounts; empty if no workload could write to the host's own
    /// disk without them.
    Optional<String> findExposure() throws IOException {
        return mapping.mounts().stream()
                .map(it -> new MountPoint(Path.of(it.path()), mapping.owner()))
                .filter(it -> it.owner() == ClaimOwner.ORCHESTRATOR && !it.isProtected())
                .findFirst()
                .map(it ->
                        "the path beneath %s is not immutable, so a workload could write to this host's own disk; delete all pods or tasks that use the volume, or run `umount` on that path if the orchestrator is gone"
                                .formatted(it.path()));
    }

    /// Saves the cached writes if the volume is available, and returns the task that may still be trying to.
    Task<Boolean> trySync() throws InterruptedException {
        Task<Boolean> sync = Task.onDisk(() -> {
            if (mapping.node().isPresent()) {
                mapping.fileSystem().sync();
            }
            return true;
        });
        boolean _ = sync.join(FORCED_SYNC_TIMEOUT);
        return sync;
    }

    /// Fails the device, after saving its cached writes if the volume is available. It may run beside other operations.
    void disable() throws IOException, InterruptedException {
        List<MountTable.Entry> mounts = mapping.mounts();
        for (MountTable.Entry mount : mounts) {
            if (mounts.stream().noneMatch(it -> it.parent().equals(mount.id()))) {
                FileSystem.requireVisible(mount);
            }
        }
        Task<Boolean> sync = trySync();
        // This ends the sync, which keeps the mount busy, and any earlier operation that waits for the volume.
        mapping.fail("it was detached with --force");
        boolean _ = sync.join(FORCED_SYNC_TIMEOUT);
    }

    /// Removes all mounts of a disabled device, even if they are in use. Returns why the device remains, if it does.
    Optional<String> unmountDisabled() throws IOException, InterruptedException {
        Optional<String> exposure = findExposure();
        if (exposure.isPresent()) {
            return exposure.map(it -> "the disabled device stays mounted, because " + it);
        }
        for (MountTable.Entry mount : mapping.mounts().reversed()) {
            FileSystem.unmount(mount, true);
        }
        try {
            mapping.removeDevice();
            return Optional.empty();
        } catch (IOException e) {
            return Optional.of("the disabled device remains, because " + e.getMessage());
        }
    }
}
