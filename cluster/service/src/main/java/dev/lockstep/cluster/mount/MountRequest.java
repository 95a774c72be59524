package dev.lockstep.cluster.mount;

import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.unix.MountTable;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/// The part of a [MountCalls.Attach] that concerns the file system.
///
/// @param directory without symbolic links
/// @param mkfs null to format nothing
record MountRequest(Path directory, @Nullable String mkfs, List<String> options) {
    /// The options with which `mount` would do something else than mount the device.
    private static final Pattern UNSUPPORTED = Pattern.compile("(r?bind|move|remount|loop|offset|sizelimit)(=.*)?");

    /// Checks a request and creates its directory; the result is empty if it only maps.
    ///
    /// @param writable whether its source is
    static Optional<MountRequest> of(MountCalls.Attach request, boolean writable, MountHost host) throws IOException {
        List<String> options = new ArrayList<>(
                request.options() == null
                        ? List.of()
                        : List.of(request.options().split(",", -1)));
        if (!writable) {
            if (request.mkfs() != null || request.force() || options.contains("rw")) {
                throw new IOException("it is read-only, so --mkfs, --force and the option rw do not apply");
            }
            // It may be the disk of a guest, whose administrator must not gain privileges on the host.
            options.addFirst("nosuid,nodev");
            options.add("ro");
        }
        if (request.directory() == null) {
            if (request.mkfs() != null || request.options() != null) {
                throw new IOException("a file system and mount options need a directory");
            }
            return Optional.empty();
        }
        if (request.mkfs() != null
                && !FileSystem.CREATABLE.contains(request.mkfs())
                && !request.mkfs().equals(MountCalls.ANY_FILE_SYSTEM)) {
            throw new IOException("--mkfs must be ext4, xfs or auto");
        }
        for (String option : options) {
            if (UNSUPPORTED.matcher(option).matches()) {
                throw new IOException(
                        "the option %s is not supported; map it, and run `mount` on the device".formatted(option));
            }
        }
        options.add(host.mountOptions());
        Path directory = Path.of(request.directory());
        requireNoAutomount(directory, MountTable.read());
        // The root of a failed file system may be impossible to examine.
        if (MountTable.top(directory).isEmpty()) {
            if (!directory.isAbsolute() || (Files.exists(directory) && !Files.isDirectory(directory))) {
                throw new IOException("%s is not the absolute path of a directory".formatted(directory));
            }
            directory = Files.createDirectories(directory).toRealPath();
        }
        return Optional.of(new MountRequest(directory, request.mkfs(), options));
    }

    /// Rejects a directory that belongs to an automounter, without touching it. While the automounter waits for this
    /// mount, the kernel suspends every other process group that looks the directory up, such as the mount server.
    ///
    /// @param mounts oldest first
    static void requireNoAutomount(Path directory, List<MountTable.Entry> mounts) throws IOException {
        Optional<MountTable.Entry> automount = mounts.reversed().stream()
                .filter(it -> directory.startsWith(it.path()))
                .max(Comparator.comparingInt(it -> it.path().length()))
                .filter(it -> it.type().equals("autofs"));
        if (automount.isPresent()) {
            throw new IOException(automount.get().path()
                    + " is an automount point, where the mount would wait for itself; remove x-systemd.automount"
                    + " from /etc/fstab and stop the automount unit, or choose another directory");
        }
    }

    /// Returns whether a mapping is mounted on the directory already, and rejects any other mount there.
    boolean isDone(@Nullable Mapping mapping) throws IOException {
        Optional<MountTable.Entry> present = MountTable.top(directory);
        if (present.isEmpty()) {
            return false;
        }
        if (mapping == null || !mapping.mounts().contains(present.get())) {
            throw new IOException("%s is mounted on %s; unmount that, or choose another directory"
                    .formatted(present.get().source(), directory));
        }
        if (present.get().readOnly() != isReadOnly()) {
            throw new IOException("it is already mounted there %s; unmount it first"
                    .formatted(present.get().readOnly() ? "read-only" : "writable"));
        }
        return true;
    }

    private boolean isReadOnly() {
        return options.lastIndexOf("ro") > options.lastIndexOf("rw");
    }

    /// Mounts a mapping, after formatting it if that was requested and it is empty.
    void apply(Mapping mapping) throws IOException, InterruptedException {
        FileSystem fileSystem = mapping.fileSystem();
        if (mapping.isReadOnly()) {
            throw new IOException("it is mapped read-only, which prevents a journal replay; run %s first"
                    .formatted(mapping.command("unmap", "")));
        }
        String type = formatIfEmpty(mapping, fileSystem);
        if (isDone(mapping)) {
            return;
        }
        if (type.startsWith("ext") && !isReadOnly() && mapping.mounts().isEmpty()) {
            check(mapping, fileSystem);
        }
        mapping.recordMount(directory, !isReadOnly());
        new MountPoint(directory, mapping.owner()).cover(() -> {
            fileSystem.mount(directory, type, options);
            // The kernel reuses a failed file system that another mount namespace still has.
            try {
                mapping.requireWorking();
            } catch (IOException e) {
                FileSystem.unmount(MountTable.top(directory).orElseThrow(() -> e), true);
                throw e;
            }
        });
    }

    /// Checks an ext4 that has recorded errors, in its superblock or in its journal.
    private static void check(Mapping mapping, FileSystem fileSystem) throws IOException, InterruptedException {
        Superblock superblock = Superblock.read(mapping.content());
        if (superblock.hasExtErrors()) {
            mapping.requireUnused();
        } else if (!superblock.needsExtRecovery()) {
            return;
        }
        Optional<String> report = fileSystem.repair(superblock.hasExtErrors());
        if (report.isPresent()) {
            throw new IOException(
                    "its file system has errors that need a manual repair (%s); take a snapshot, run %s, run `e2fsck -f` on the device, and unmap it"
                            .formatted(report.get(), mapCommand(mapping)));
        }
    }

    private static String mapCommand(Mapping mapping) {
        return mapping.command("map", mapping.owner() == ClaimOwner.ORCHESTRATOR ? " --force" : "");
    }

    /// Returns the type of the file system.
    private String formatIfEmpty(Mapping mapping, FileSystem fileSystem) throws IOException, InterruptedException {
        String type = fileSystem.type();
        if (type.isEmpty()) {
            // A program that has the device open may have written to its cache.
            mapping.requireUnused();
            if (!mapping.mounts().isEmpty() || !mapping.content().isEmpty()) {
                throw unusable(mapping, "it has data but no file system");
            }
            if (mkfs == null) {
                throw new IOException("it is empty; to format a volume, pass --mkfs ext4 or --mkfs xfs");
            }
            String created = mkfs.equals(MountCalls.ANY_FILE_SYSTEM) ? "ext4" : mkfs;
            mapping.format(() -> fileSystem.create(created));
            return created;
        } else if (type.equals("xfs") && Superblock.read(mapping.content()).isUnfinishedXfs()) {
            throw unusable(mapping, "it has an unfinished xfs");
        } else if (mkfs != null && !mkfs.equals(type) && !mkfs.equals(MountCalls.ANY_FILE_SYSTEM)) {
            throw new IOException("it already has %s, and is not formatted again; omit --mkfs".formatted(type));
        }
        return type;
    }

    /// Nothing proves that such content is only the remains of `mkfs`, so the operator has to erase it.
    private static IOException unusable(Mapping mapping, String cause) {
        String text =
                "%s, and is never formatted in that state; examine it with %s".formatted(cause, mapCommand(mapping));
        return new IOException(
                mapping.state().isWritable()
                        ? text + ". If it has nothing that you need, destroy all its data with"
                                + " `blkdiscard -f DEVICE`, unmap it, and repeat the command"
                        : text);
    }
}
