package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.QemuLink;
import dev.lockstep.block.Urls;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.ByteLocks;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.ImageIdentity;
import dev.lockstep.block.format.Layer;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.NamePolicy;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Referrer;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.image.OverlayList.Entry;
import dev.lockstep.image.OverlayList.Protects;
import java.io.File;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.ServiceLoader;
import java.util.Set;
import java.util.UUID;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;

/// Records, outside the images, which overlays Lockstep has created on a base. The [NamePolicy] follows a recorded
/// overlay's name wherever it leads, and the [BaseRule] keeps the base unchanged. Thread-safe; the methods may block.
public final class OverlayRecords implements NamePolicy.Records {
    /// The drivers whose data ends with the process. Equal options do not make two of their nodes one image.
    private static final Set<String> WITHOUT_STORAGE = Set.of("memory", "null-co", "null-aio");

    /// The records that this process's environment selects.
    public static final OverlayRecords HOST = new OverlayRecords();

    /// How long one of several files is awaited, which may be a quorum's child that hangs.
    static final Duration CHILD_TIMEOUT = Duration.ofSeconds(3);

    /// The space in a qcow2 header that a token must leave for a long backing file name and later extensions.
    private static final int HEADER_BYTES_MIN = 4096;

    /// The byte that QEMU and Lockstep lock while they may write to a file.
    private static final int WRITER_LOCK_BYTE = 101;

    private OverlayRecords() {}

    /// What the switch records know about overlays. Their package depends on this one, and provides it as a service.
    public interface Switches {
        /// Whether a disk has switched to a chain in which an overlay lies directly on a base.
        boolean hasLinked(String overlay, String base);

        /// Whether a disk has left an image, and no longer reads from it.
        boolean hasLeft(String image);
    }

    static Switches switches() {
        return ServiceLoader.load(Switches.class, Switches.class.getClassLoader())
                .findFirst()
                .orElseThrow();
    }

    /// Records that an image may use what it names. Every creator of overlays passes through here.
    ///
    /// @param name resolved against the image's directory
    /// @throws IOException if no copy of the record can be written
    public static void add(Referrer image, String name) throws IOException {
        if (Urls.isUrl(name)) {
            return;
        }
        boolean isPath = !ImageName.hasProtocol(name);
        FileCalls.run(() -> addTo(image, isPath ? new File(name).getAbsolutePath() : name));
        for (String part : isPath ? List.<String>of() : storageOf(name)) {
            // A web server's file cannot be written, so it needs no protection.
            if (!Urls.isUrl(part)) {
                // The record of the whole name suffices to open the image.
                boolean _ = FileCalls.testWithin(List.of(image, part), CHILD_TIMEOUT, () -> tryAdd(image, part));
            }
        }
    }

    private static boolean tryAdd(Referrer image, String target) {
        try {
            addTo(image, target);
            return true;
        } catch (IOException _) {
            return false;
        }
    }

    private static void addTo(Referrer image, String target) throws IOException {
        OverlayList list = OverlayList.of(target);
        // Such an overlay is a fleecing image, or is for a snapshot that may never be taken.
        Protects protects = isBeingWritten(target) ? Protects.NEVER : Protects.ALWAYS;
        for (Entry entry : entriesOf(image, list)) {
            list.add(entry.with(protects));
        }
    }

    /// Whether a file has a writer's image lock.
    private static boolean isBeingWritten(String target) {
        if (!new File(target).isFile() && !ImageText.isBlockDevice(target)) {
            return false;
        }
        try (ByteLocks locks = new ByteLocks(Path.of(target), false)) {
            return locks.isLockedByOthers(WRITER_LOCK_BYTE);
        } catch (IOException _) {
            return false;
        }
    }

    /// Returns an entry for each of an image's files that responds.
    private static List<Entry> entriesOf(Referrer image, OverlayList list) {
        String token = image.token().isEmpty() ? "" : OverlayList.digest(image.token());
        String base = list.beside() == null ? "" : list.base();
        return image.places().stream()
                .filter(it -> image.places().size() == 1 || responds(it))
                .map(it -> new Entry(realName(it), identityOf(it), token, base, Protects.ALWAYS))
                .toList();
    }

    static boolean responds(String file) {
        return FileCalls.testWithin(new File(file), CHILD_TIMEOUT, () -> new File(file).length() >= 0);
    }

    /// Resolves the links to a file. Those to a device stay, as their targets may change at a reboot.
    static String realName(String place) {
        try {
            boolean isDevice = new File(place).exists() && !new File(place).isFile();
            return !place.startsWith("/") || isDevice ? Urls.redact(place) : new File(place).getCanonicalPath();
        } catch (IOException _) {
            return place;
        }
    }

    static String identityOf(String place) {
        try {
            return place.startsWith("/") ? ImageIdentity.of(Path.of(place)) : Urls.redact(place);
        } catch (IOException _) {
            return place;
        }
    }

    /// Returns the storage behind a name, as [#storageOf(Option)] does.
    static List<String> storageOf(String name) {
        try {
            return storageOf(ImageText.parse(name)).toList();
        } catch (IllegalArgumentException _) {
            return List.of();
        }
    }

    /// Returns the absolute path or the URL of each file that holds an image, or the options of other storage as a
    /// text.
    static Stream<String> storageOf(Option image) {
        if (!(image instanceof Options tree)) {
            return image instanceof Option.Items(var items)
                    ? items.stream().flatMap(OverlayRecords::storageOf)
                    : Stream.empty();
        } else if (tree.find("filename") instanceof Option.Text(String name) && !ImageName.hasProtocol(name)) {
            return Stream.of(new File(name).getAbsolutePath());
        } else if (tree.find("url") instanceof Option.Text(String url)) {
            return Stream.of(url);
        } else if (tree.find("driver") instanceof Option.Text(String driver) && WITHOUT_STORAGE.contains(driver)) {
            return Stream.empty();
        }
        List<Option> children = tree.values().entrySet().stream()
                .filter(it -> Referrer.isStorageRole(it.getKey()) || it.getKey().matches("[0-9]+"))
                .map(it -> it.getValue())
                .filter(it -> it instanceof Options || it instanceof Option.Items)
                .toList();
        return children.isEmpty()
                ? Stream.of(JsonOptions.text(tree))
                : children.stream().flatMap(OverlayRecords::storageOf);
    }

    /// Records the names in an image that has just been written to a file, and gives it a token if it needs one.
    ///
    /// @param filename the name against which the image's names are resolved
    public static void created(NewImage image, String filename, Graph graph, Gate file) throws BlockException {
        Referrer referrer = Referrer.of(graph, graph.target(file), null);
        String dataFile = image.dataFile(filename);
        if (dataFile != null) {
            addDataFile(referrer, dataFile);
        }
        String backing = image.backingFile();
        if (backing != null && image instanceof NewQcow2) {
            Header header = Qcow2Device.header(file);
            referrer = withToken(referrer, header, backing);
            if (!referrer.token().isEmpty()) {
                file.write(0, header.withExtension(referrer.extension()).encode(), WriteFlag.NONE);
                file.flush();
            }
        }
        if (backing != null) {
            addOrWarn(referrer, ImageName.relativeTo(filename, backing));
            if (!ImageName.hasProtocol(filename) && referrer.places().stream().anyMatch(FileReplacement::isTemporary)) {
                List<String> named = List.of(new File(filename).getAbsolutePath());
                addOrWarn(new Referrer(named, referrer.token()), ImageName.relativeTo(filename, backing));
            }
        }
    }

    /// Records a data file that the operator has named for an image, unless it is in the image's directory.
    public static void addDataFile(Referrer image, String name) {
        if (!FileCalls.call(() -> NamePolicy.isInDirectoryOf(image, name))) {
            addOrWarn(image, name);
        }
    }

    /// Durably stores another backing file in an open image, as [Layer#changeBacking] does, and records that.
    public static void changeBacking(Graph graph, Node image, @Nullable String name, @Nullable String format)
            throws BlockException {
        Referrer referrer = Referrer.of(graph, image, null);
        if (name != null && image.bare() instanceof Qcow2Device qcow2) {
            referrer = withToken(referrer, qcow2.header(), name);
        }
        if (name != null) {
            addOrWarn(referrer, ImageName.relativeTo(image.filename(), name));
        }
        ((Layer) image.bare()).changeBacking(name, format);
        if (image.bare() instanceof Qcow2Device qcow2 && !referrer.token().isEmpty()) {
            qcow2.storeExtension(referrer.extension());
        }
    }

    /// Adds a new token if a copy of the image could not reach the base by staying in its own directory.
    private static Referrer withToken(Referrer image, Header header, String backing) {
        boolean mayLeave = backing.startsWith("/") || backing.contains("..") || ImageName.hasProtocol(backing);
        boolean isPossible = header.clusterBytes() >= HEADER_BYTES_MIN && !QemuLink.isUsed();
        return mayLeave && isPossible && !Urls.isUrl(backing)
                ? new Referrer(image.places(), UUID.randomUUID().toString())
                : image;
    }

    /// The image is usable without its record, so a failure does not end the command.
    private static void addOrWarn(Referrer image, String name) {
        try {
            add(image, name);
        } catch (IOException e) {
            if (!QemuLink.isUsed()) {
                LoggerFactory.getLogger(OverlayRecords.class)
                        .warn(
                                "cannot record that an image uses {}: {}. Set LOCKSTEP_STATE_DIR to a writable directory, and run `lockstep img accept` on the image",
                                Urls.redact(name),
                                FileErrors.describe(e));
            }
        }
    }

    @Override
    public boolean lists(Referrer image, String target) {
        OverlayList list = OverlayList.of(target);
        return !matches(image, list).isEmpty() || isSwitched(image, target);
    }

    private static boolean isSwitched(Referrer image, String target) {
        return image.places().size() == 1 && switches().hasLinked(image.places().getFirst(), target);
    }

    /// Returns the entries of an image. A token identifies it wherever it is, and tells it from a later file there.
    private static List<Entry> matches(Referrer image, OverlayList list) {
        List<Entry> recorded = list.entries();
        List<Entry> present = recorded.isEmpty() ? List.of() : entriesOf(image, list);
        return recorded.stream()
                .filter(entry -> present.stream()
                        .anyMatch(now -> entry.token().isEmpty()
                                ? entry.identity().equals(now.identity())
                                        || list.placesOf(entry).contains(now.place())
                                : entry.token().equals(now.token())))
                .toList();
    }

    /// Records an overlay again if it has been moved, copied or released. It also copies what only switch records
    /// know, because a server deletes those when they are no longer needed.
    @Override
    public void opened(Graph graph, Node image) {
        FileCalls.run(() -> {
            for (Node layer = image; layer != null && !QemuLink.isUsed(); ) {
                Node.Reference backing = layer.reference("backing");
                if (backing != null && !Urls.isUrl(backing.name())) {
                    renew(graph, layer, backing.name(), layer.equals(image));
                }
                Gate below = layer.children().get("backing");
                layer = below == null ? null : graph.target(below);
            }
        });
    }

    private static void renew(Graph graph, Node layer, String name, boolean isWritten) {
        Referrer image = Referrer.of(graph, layer);
        String target = ImageName.hasProtocol(name) ? name : new File(name).getAbsolutePath();
        if (!isWritten && NamePolicy.isInDirectoryOf(image, target)) {
            return;
        }
        List<Entry> known = matches(image, OverlayList.of(target));
        // A token that Lockstep has not recorded may be a stranger's.
        boolean hasOwnToken = known.stream().anyMatch(it -> !it.token().isEmpty());
        Referrer recorded = hasOwnToken ? image : new Referrer(image.places(), "");
        boolean needsEntry =
                known.isEmpty() ? !NamePolicy.isInDirectoryOf(image, target) && isSwitched(image, target) : isWritten;
        if (needsEntry) {
            addOrWarn(recorded, name);
        }
    }
}
