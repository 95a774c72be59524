package dev.lockstep.control.ondemand;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.BriefCalls;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.BufferStore;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import dev.lockstep.image.OpenImage;
import dev.lockstep.nbd.Export;
import java.io.IOException;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/// Gives each client a private overlay on one read-only template.
///
/// @hidden
public final class ClientOverlays {
    /// A file system's block, so that most writes to a temporary overlay copy nothing from the template.
    private static final int TEMPORARY_CLUSTER_BYTES = 4096;

    /// Leaves space for the suffixes within the 255 bytes of a file name.
    private static final int NAME_CHARACTERS_MAX = 200;

    private static final Duration CREATION_TIMEOUT = Duration.ofMinutes(1);

    private final Export template;
    private final ImageOpener opener;
    private final long limitBytes;

    /// Creates a factory of overlays, which have the export name of the template.
    ///
    /// @param limitBytes the space that each overlay may take
    public ClientOverlays(Export template, ImageOpener opener, long limitBytes) {
        this.template = template;
        this.opener = opener;
        this.limitBytes = limitBytes;
    }

    /// Returns a source of one overlay for each connection, in an unnamed file. Fails if there can be no such file.
    public DiskSource temporary(BufferStore store) throws IOException {
        store.create("overlay", template.size()).close();
        return source(client -> new DiskSource.Disk(new Object(), client, () -> openTemporary(store, client)));
    }

    /// Returns a source of one qcow2 file for each client. It may read the whole template.
    public DiskSource kept(Path directory, OpenImage image) throws IOException {
        Path real = directory.toRealPath();
        TemplateRecord record = TemplateRecord.of(image, template.root(), real);
        return source(client -> findKept(real.resolve(fileName(client)), client, record));
    }

    private interface ByClient {
        DiskSource.Disk find(String client) throws IOException;
    }

    private DiskSource source(ByClient byClient) {
        return new DiskSource() {
            @Override
            public List<String> names() {
                return List.of(template.name());
            }

            @Override
            public @Nullable Disk find(String name, String client) throws IOException {
                return name.equals(template.name()) ? byClient.find(client) : null;
            }
        };
    }

    /// Returns a name that differs between any two clients, and contains no slash.
    static String fileName(String client) {
        String name = URLEncoder.encode(client, StandardCharsets.UTF_8).replace("%3D", "=");
        if (name.length() > NAME_CHARACTERS_MAX) {
            UUID digest = UUID.nameUUIDFromBytes(client.getBytes(StandardCharsets.UTF_8));
            name = name.substring(0, NAME_CHARACTERS_MAX) + "~" + digest;
        }
        return name + ".qcow2";
    }

    private Node templateNode() {
        return Objects.requireNonNull(opener.graph().target(template.root()));
    }

    private Gate openTemporary(BufferStore store, String client) throws IOException {
        Graph graph = opener.graph();
        BlockDevice changes = store.create("overlay", template.root().size());
        Gate backing = graph.connect(templateNode(), true);
        BufferOverlay overlay = new BufferOverlay(
                "overlay of " + client,
                backing,
                changes,
                TEMPORARY_CLUSTER_BYTES,
                new ByteBudget(limitBytes, () -> {}));
        Node node = new Node(graph.freshName(), "snapshot", "", overlay, Map.of("backing", backing));
        graph.add(node);
        graph.leaveToUsers(node);
        return graph.connect(node, false);
    }

    /// The key is the file's identity, because a dead client's connection may still hold a deleted or renamed overlay.
    private DiskSource.Disk findKept(Path file, String client, TemplateRecord record) throws IOException {
        var failure = new AtomicReference<>(new IOException("%s cannot be created; check its drive".formatted(file)));
        // One client's connections share this call, so only one of them creates the file.
        boolean exists = BriefCalls.test(file, CREATION_TIMEOUT, () -> {
            try {
                createIfMissing(file, record);
                return true;
            } catch (IOException e) {
                failure.set(e);
                return false;
            }
        });
        if (!exists) {
            throw Objects.requireNonNull(failure.get());
        }
        Object key = FileCalls.call(() -> Files.readAttributes(file, BasicFileAttributes.class))
                .fileKey();
        return new DiskSource.Disk(key, client, () -> openKept(file, record));
    }

    private static void createIfMissing(Path file, TemplateRecord record) throws IOException {
        if (Files.notExists(file, LinkOption.NOFOLLOW_LINKS)) {
            AtomicFile.replace(file, temporary -> {
                Files.deleteIfExists(temporary);
                SideFiles.create(temporary, null);
                try (FileDevice empty = FileDevice.open(FileOptions.of(temporary))) {
                    Qcow2Creator.create(new Gate(empty), null, record.newOverlay());
                }
            });
        }
    }

    private Gate openKept(Path file, TemplateRecord record) throws IOException {
        Options tree = Options.EMPTY
                .with("driver", "qcow2")
                .with("backing", templateNode().name());
        return opener.open(ImageOpener.withFile(tree, file), opener.drivers(), overlay -> {
            record.checkAndStore(overlay);
            Gate storage = Objects.requireNonNull(overlay.children().get("file"));
            storage.limit(Math.max(limitBytes, storage.size()));
        });
    }
}
