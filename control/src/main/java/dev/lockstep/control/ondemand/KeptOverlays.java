package dev.lockstep.control.ondemand;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import dev.lockstep.image.OpenImage;
import dev.lockstep.nbd.Exports.Peer;
import dev.lockstep.nbd.FailureLog;
import java.io.IOException;
import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Gives each client a qcow2 file in a directory, as its private overlay on a template. Thread-safe.
///
/// An anonymous client gets the file that `--identify-by-address` would give it, but only while that cannot have
/// another client's data.
public final class KeptOverlays implements DiskSource {
    private static final Duration CREATION_TIMEOUT = Duration.ofMinutes(1);

    /// An empty overlay takes four clusters, and its first write adds a table.
    private static final long EMPTY_BYTES_MAX = 4 * (64 << 10);

    private final OverlaySettings settings;
    private final Path directory;
    private final TemplateRecord record;

    private final FailureLog log = FailureLog.ofAdmission();

    /// The anonymous connections that hold an overlay, or are about to.
    private final Map<Peer, Claim> connected = new ConcurrentHashMap<>();

    /// The claim of the last anonymous connection that each file has admitted.
    private final Map<Path, Claim> admitted = new ConcurrentHashMap<>();

    /// An anonymous client's claim to an overlay.
    ///
    /// @param process null if the client cannot be recognised
    private record Claim(Path file, @Nullable ProcessHandle process) {
        boolean isOfSameClient(@Nullable Claim other) {
            return process != null && equals(other);
        }

        boolean conflictsWith(Claim other) {
            return file.equals(other.file) && !isOfSameClient(other);
        }
    }

    /// Identifies the template, for which it may read all of it.
    public KeptOverlays(OverlaySettings settings, Path directory, OpenImage template) throws IOException {
        this.settings = settings;
        this.directory = directory.toRealPath();
        this.record = TemplateRecord.of(template, settings.template().root(), this.directory);
    }

    @Override
    public List<String> names() {
        return List.of(settings.exportName());
    }

    @Override
    public @Nullable Disk find(String name, Peer peer) throws IOException {
        ClientName client = settings.identify(name, peer);
        if (client == null) {
            return null;
        }
        ClientName owner = client.isAnonymous() ? new ClientName(peer.origin(), "") : client;
        Path file = directory.resolve(owner.fileName());
        var failure = new AtomicReference<>(new IOException("%s cannot be created; check its drive".formatted(file)));
        // One client's connections share this call, so only one of them creates the file.
        boolean exists = FileCalls.testWithin(file, CREATION_TIMEOUT, () -> {
            try {
                createIfMissing(file);
                return true;
            } catch (IOException e) {
                failure.set(e);
                return false;
            }
        });
        if (!exists) {
            throw Objects.requireNonNull(failure.get());
        }
        Disk disk = FileCalls.call(() -> disk(file));
        if (client.isAnonymous()) {
            admitAnonymous(file, peer);
        }
        return disk;
    }

    private void admitAnonymous(Path file, Peer peer) throws IOException {
        Claim claim = new Claim(file, ClientProcess.of(peer));
        String advice = ClientName.advice(settings.exportName());
        // This comes first, so that no other client can write after the checks.
        connected.put(peer, claim);
        try {
            if (isUsedByOther(claim, peer)) {
                throw new Rejection(
                        "another client without a name uses the overlay %s. %s".formatted(file.getFileName(), advice));
            }
            if (!claim.isOfSameClient(admitted.get(file)) && FileCalls.call(() -> Files.size(file)) > EMPTY_BYTES_MAX) {
                throw new Rejection(
                        "the overlay %s may have another client's data. %s. A named client keeps that data if you first rename the file to name-NAME.qcow2"
                                .formatted(file.getFileName(), advice));
            }
        } catch (IOException e) {
            connected.remove(peer);
            throw e;
        }
        admitted.put(file, claim);
        log.warn(
                file,
                "the client of %s has no name, and is rejected if it returns after writing. %s"
                        .formatted(file, advice));
    }

    private boolean isUsedByOther(Claim claim, Peer peer) {
        return connected.entrySet().stream()
                .filter(it -> !it.getKey().equals(peer) && !it.getKey().hasDisconnectedCleanly())
                .anyMatch(it -> claim.conflictsWith(it.getValue()));
    }

    @Override
    public void leave(Disk disk, Peer peer, Runnable release) {
        connected.remove(peer);
        release.run();
    }

    @Override
    public List<Disk> storedDisks() throws IOException {
        return FileCalls.call(() -> {
            List<Disk> disks = new ArrayList<>();
            try (Stream<Path> files = Files.list(directory)) {
                for (Path file : files.sorted().toList()) {
                    if (ClientName.FILE.matcher(file.getFileName().toString()).matches()) {
                        disks.add(disk(file));
                    }
                }
            }
            return disks;
        });
    }

    /// The key is the file's identity, because a dead client's connection may still hold a deleted or renamed overlay.
    private Disk disk(Path file) throws IOException {
        Object key = Files.readAttributes(file, BasicFileAttributes.class).fileKey();
        return new Disk(key, clientOf(file), () -> open(file));
    }

    private static String clientOf(Path file) {
        String encoded = file.getFileName().toString().replaceFirst("\\.qcow2$", "");
        try {
            return URLDecoder.decode(encoded, StandardCharsets.UTF_8);
        } catch (IllegalArgumentException _) {
            // A long name was cut within a character.
            return encoded;
        }
    }

    private void createIfMissing(Path file) throws IOException {
        if (Files.notExists(file, LinkOption.NOFOLLOW_LINKS)) {
            AtomicFile.replace(file, temporary -> {
                Files.deleteIfExists(temporary);
                SideFiles.createImage(temporary, List.of());
                try (FileDevice empty = FileDevice.open(FileOptions.of(temporary))) {
                    Qcow2Creator.create(new Gate(empty), null, record.newOverlay());
                }
            });
        }
    }

    private Gate open(Path file) throws IOException {
        ImageOpener opener = settings.opener();
        Options tree = Options.EMPTY
                .with("driver", "qcow2")
                .with("backing", settings.templateNode().name());
        return opener.open(ImageOpener.withFile(tree, file), opener.drivers(), overlay -> {
            record.checkAndStore(opener.graph(), overlay);
            Gate storage = Objects.requireNonNull(overlay.children().get("file"));
            storage.limit(Math.max(settings.limitBytes(), storage.size()));
        });
    }
}
