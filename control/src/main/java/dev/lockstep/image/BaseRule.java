package dev.lockstep.image;

import static java.util.stream.Collectors.groupingBy;
import static java.util.stream.Collectors.mapping;
import static java.util.stream.Collectors.toSet;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.QemuLink;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.FormatGuess;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Referrer;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.image.OverlayList.Entry;
import dev.lockstep.image.OverlayList.Protects;
import java.io.File;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;

/// Keeps a base unchanged while a recorded overlay names it. The overlay's header decides, so one that has been deleted
/// or rebased does not count. The methods may block.
public final class BaseRule {
    /// How many overlays a refusal names.
    private static final int NAMED_MAX = 5;

    private BaseRule() {}

    /// An overlay that names a base.
    private record Dependent(String file, OverlayList list, Entry entry) {}

    /// Fails if writing an image would change the data of an overlay.
    ///
    /// @param spared the files of overlays that the caller takes care of, as a commit does of its own chain
    public static void check(Options written, Collection<String> spared) throws BlockException {
        List<Dependent> found = objectors(written, spared);
        List<String> files = found.stream().map(Dependent::file).distinct().toList();
        if (!files.isEmpty()) {
            String base = found.getFirst().list().base();
            String named = String.join(", ", files.subList(0, Math.min(files.size(), NAMED_MAX)))
                    + (files.size() > NAMED_MAX ? " and %d more".formatted(files.size() - NAMED_MAX) : "");
            String shown = base.startsWith("/") ? base : "BASE";
            throw new BlockException(
                    Kind.INVALID,
                    ("cannot write %s: it is the backing file of %s, whose data would change. Delete each overlay, or"
                                    + " make it standalone with `lockstep img rebase -b '' OVERLAY`. To write the base"
                                    + " regardless, first run: lockstep img release %3$s")
                            .formatted(shown, named, ShellWords.quoted(shown)));
        }
    }

    /// Whether [#check(Options, Collection)] would refuse a write to an image.
    public static boolean isProtected(Options image) {
        return !objectors(image, List.of()).isEmpty();
    }

    /// Returns whether an image is protected, and warns if so. A command that may never write opens it read-only.
    public static boolean warnIfProtected(Options image) {
        try {
            check(image, List.of());
            return false;
        } catch (BlockException e) {
            System.err.println("warning: the disk is read-only: " + e.getMessage());
            return true;
        }
    }

    private static List<Dependent> objectors(Options written, Collection<String> spared) {
        if (QemuLink.isUsed()) {
            return List.of();
        }
        return FileCalls.call(() -> find(written, file -> !isAmong(file, spared)).stream()
                .filter(it -> !isAbandoned(it.file()))
                .toList());
    }

    /// Whether a disk has left an overlay, and no further overlay still reads through it.
    private static boolean isAbandoned(String overlay) {
        return OverlayRecords.switches().hasLeft(overlay)
                && find(Options.EMPTY.with("filename", overlay), _ -> true).stream()
                        .allMatch(it -> isAbandoned(it.file()));
    }

    /// Checks an open image. The overlays above it in the same graph are spared: a fleecing image and a secondary's
    /// buffers receive the old data first.
    ///
    /// @param written the options that open the image
    public static void check(Graph graph, Node image, Options written) throws BlockException {
        check(
                written,
                Referrer.storage(graph, image)
                        .flatMap(leaf -> graph.above(leaf).stream())
                        .filter(it -> it.children().containsKey("backing"))
                        .distinct()
                        .flatMap(it -> Referrer.of(graph, it, null).places().stream())
                        .toList());
    }

    /// Lets a base be written although overlays name it, until Lockstep opens one of them for writing.
    ///
    /// @param only the files of the overlays to release, or null for all
    /// @return the files of the overlays that no longer protect the base
    public static List<String> release(Options base, @Nullable Collection<String> only) throws IOException {
        return change(base, file -> only == null || isAmong(file, only), Protects.NEVER);
    }

    /// Releases the overlays that a disk has left and no further overlay needs. Only their switch records show that
    /// they are left, so call it before deleting those.
    public static void releaseLeft(Options base) throws IOException {
        List<String> _ = change(base, BaseRule::isAbandoned, Protects.NEVER);
    }

    /// Releases the images that a commit has merged into a base, unless further overlays read through the top one.
    ///
    /// @param isEmptied whether the top image stays in use, and so protects the base again once it has data
    public static void committed(Options top, Collection<String> merged, Options base, boolean isEmptied) {
        try {
            if (FileCalls.call(() -> find(top, _ -> true)).isEmpty()) {
                List<String> _ =
                        change(base, it -> isAmong(it, merged), isEmptied ? Protects.WITH_DATA : Protects.NEVER);
            }
        } catch (IOException e) {
            LoggerFactory.getLogger(BaseRule.class)
                    .warn("the committed overlays still protect their base: {}", FileErrors.describe(e));
        }
    }

    private static List<String> change(Options base, Predicate<String> isWanted, Protects protects) throws IOException {
        return FileCalls.call(() -> {
            List<Dependent> found = find(base, isWanted);
            var byList = found.stream().collect(groupingBy(Dependent::list, mapping(Dependent::entry, toSet())));
            for (Map.Entry<OverlayList, Set<Entry>> each : byList.entrySet()) {
                each.getKey().change(each.getValue(), protects);
            }
            return found.stream().map(Dependent::file).distinct().toList();
        });
    }

    private static boolean hasData(String overlay) {
        Options alone = ImageText.parse(overlay).with("backing", new Option.Nothing());
        try (ContainerFile container = openRecorded(new ImageSpec(overlay, null, false));
                OpenImage image =
                        OpenImage.open(alone.with("driver", container.format()), NeededFiles.SHARED, Drivers.all())) {
            return ReplicatedDisk.hasOwnData(image.connect(true));
        } catch (IOException _) {
            // It may need a key, and was empty when Lockstep last wrote it.
            return false;
        }
    }

    /// Opens the file of a recorded overlay. The record shows that its header is not a guest's, even on a device.
    private static ContainerFile openRecorded(ImageSpec overlay) throws BlockException {
        return ContainerFile.open(overlay, NeededFiles.SHARED, FormatGuess::signature);
    }

    private static boolean isAmong(String file, Collection<String> files) {
        return files.stream().anyMatch(it -> NeededFiles.isSameFile(it, file));
    }

    private static List<Dependent> find(Options base, Predicate<String> isWanted) {
        List<String> storage = OverlayRecords.storageOf(base).toList();
        List<Dependent> found = new ArrayList<>();
        for (String part : storage) {
            // A missing or empty file has no data to change: it is being restored.
            if ((storage.size() > 1 && !OverlayRecords.responds(part)) || isEmptyFile(part)) {
                continue;
            }
            OverlayList list = OverlayList.of(part);
            for (Entry entry : list.entries()) {
                if (entry.protects() == Protects.NEVER) {
                    continue;
                }
                filesOf(list, entry)
                        .filter(file -> isWanted.test(file) && names(file, part, base))
                        .filter(file -> entry.protects() == Protects.ALWAYS || hasData(file))
                        .forEach(file -> found.add(new Dependent(file, list, entry)));
            }
        }
        return found;
    }

    private static boolean isEmptyFile(String part) {
        File file = new File(part);
        return part.startsWith("/") && (file.isFile() ? file.length() == 0 : !file.exists());
    }

    /// Returns the local files that may be an entry's overlay. One that has been renamed is found by its identity.
    private static Stream<String> filesOf(OverlayList list, Entry entry) {
        List<String> places = list.placesOf(entry).stream()
                .filter(it -> it.startsWith("/") && OverlayRecords.responds(it))
                .toList();
        if (places.stream().anyMatch(it -> new File(it).exists())) {
            return places.stream();
        }
        return Stream.concat(places.stream(), Stream.of(list.base()))
                .flatMap(it -> Stream.ofNullable(new File(it).getParentFile()))
                .distinct()
                .flatMap(it -> Stream.ofNullable(it.listFiles(File::isFile)).flatMap(Stream::of))
                .map(File::getPath)
                .filter(it -> OverlayRecords.identityOf(it).equals(entry.identity()));
    }

    /// Whether the header of an image names one of a base's files as its backing file.
    private static boolean names(String overlay, String part, Options base) {
        ImageSpec spec = new ImageSpec(overlay, null, false);
        try (ContainerFile container = openRecorded(spec);
                HeldImage image = new HeldImage(spec, container, NeededFiles.SHARED)) {
            FormatFacts facts = image.readFacts();
            String stored = facts == null ? null : facts.backingFile();
            if (stored == null) {
                return false;
            }
            Options named = ImageText.parse(ImageName.relativeTo(overlay, stored));
            return !areOtherWindows(named, base)
                    && OverlayRecords.storageOf(named)
                            .anyMatch(it -> NeededFiles.isSameFile(it, part) || it.equals(part));
        } catch (IOException | IllegalArgumentException _) {
            // Another user's overlay may be private. It exists and is recorded, and nothing shows that it has changed.
            return new File(overlay).exists() && !new File(overlay).canRead();
        }
    }

    /// Whether two images are different partitions or ranges of a file.
    private static boolean areOtherWindows(Options one, Options other) {
        return Stream.of("partition", "offset").anyMatch(key -> {
            String first = window(one, key);
            String second = window(other, key);
            return !first.isEmpty() && !second.isEmpty() && !first.equals(second);
        });
    }

    private static String window(Options image, String key) {
        Option value = image.find(key);
        if (value != null) {
            return JsonOptions.json(value).asString("");
        }
        return image.find("file") instanceof Options file ? window(file, key) : "";
    }
}
