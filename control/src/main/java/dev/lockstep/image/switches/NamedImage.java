package dev.lockstep.image.switches;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.IoCall;
import dev.lockstep.block.QemuLink;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.image.BaseRule;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.switches.SwitchRecord.Current;
import dev.lockstep.image.switches.SwitchRecord.Start;
import dev.lockstep.image.switches.SwitchRule.Facts;
import dev.lockstep.image.switches.SwitchRule.Verdict;
import dev.lockstep.image.switches.SwitchStore.Found;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;

/// An image that a command names, and what the [SwitchRule]s make of that name. A server calls [#resolve], and other
/// commands call [#check].
public final class NamedImage {
    /// What a command does with an image.
    public enum Use {
        /// Reads it. That fails if a disk has moved from this very file, and warns if it is otherwise outdated.
        READ,
        /// Changes it. That fails if a disk has left it and it is unchanged since, or if it has a [ReplicaState]
        /// or overlays.
        WRITE,
        /// May change it as [#WRITE] does. The caller opens it read-only if it has overlays.
        EDIT,
        /// Changes it as [#WRITE] does, but for clients, which may be the quorum whose child it is.
        SERVE,
        /// Changes it as [#WRITE] does, but as the node of a pair, which owns its state.
        REPLICATE,
        /// Grows it. That fails as [#WRITE] does, except for the image of a pair, whose node adopts the new size.
        GROW,
        /// Commits it, or changes its metadata. That fails like a write, unless it is a backing image of the disk.
        MAINTAIN,
        /// Replaces its content. The command has passed all of its checks.
        OVERWRITE
    }

    /// The option with which a command reads the file from which a disk has moved.
    public static final String ALLOW_OUTDATED = "--allow-outdated";

    private static volatile boolean allowsOutdated;

    private final SwitchStore store;
    private final boolean reads;
    private ImagePlace place;
    private SwitchRule rule = SwitchRule.NAMES_CURRENT;

    /// Null if the image has no record.
    private @Nullable Facts facts;

    /// Whether [#resolve] has found a quorum outdated by its children's marks alone.
    private boolean isMarked;

    /// Reads the records of the image at a location from [ImagePlace#locate].
    ///
    /// @param reads whether the command only reads the image; a damaged record then causes only a warning
    public NamedImage(SwitchStore store, String given, Start start, boolean reads) throws IOException {
        this.store = store;
        this.reads = reads;
        place = new ImagePlace(given, given, "");
        try {
            decide(start);
        } catch (IOException e) {
            if (!reads) {
                throw new IOException(
                        e.getMessage() + ". Name the disk's current image instead, or if it is this one, run"
                                + " `lockstep disk forget` on it",
                        e);
            }
            System.err.println("warning: " + e.getMessage());
        }
    }

    /// Sets whether this process has been given [#ALLOW_OUTDATED].
    public static void allowOutdated(boolean allows) {
        allowsOutdated = allows;
    }

    private void decide(Start start) throws IOException {
        Found found = store.find(place.given(), start.server());
        place = found.place();
        if (found.records().isEmpty()) {
            return;
        }
        SwitchRecord record = found.records().getFirst();
        Current last = store.follow(record.current());
        IoCall<String, IOException> identity =
                () -> ImagePlace.of(last.place().given()).identity();
        // Only the disk's server needs the drive of the current image.
        String current = record.isOf(start.server())
                ? identity.run()
                : FileCalls.callWithin(SwitchStore.TIMEOUT, identity)
                        .orElse(last.place().identity());
        File file = new File(place.name());
        long modified = !place.identity().isEmpty() && file.isFile() ? file.lastModified() : 0;
        facts = new Facts(record, last, place, modified, current, start, reads);
        rule = SwitchRule.decide(facts);
        LoggerFactory.getLogger(NamedImage.class).debug("{}: the rule {} applies", place.given(), rule);
        place = place.identity().isEmpty() && rule.verdict != Verdict.OPEN ? record.image() : place;
    }

    /// Whether the start command of another disk, which has used this image earlier, still needs its record.
    public static boolean leadsToOtherDisk(SwitchStore store, ImagePlace image) throws IOException {
        for (SwitchRecord record : store.find(image.given()).records()) {
            ImagePlace end = store.follow(record.current()).place();
            if (record.overwritten() && !end.name().equals(image.name()) && end.equals(ImagePlace.of(end.given()))) {
                return true;
            }
        }
        return false;
    }

    /// Checks a file name or a URI as [#check(Options, Use)] does.
    public static void check(String name, Use use) throws BlockException {
        check(new ImageSpec(name, null, false), use);
    }

    /// Checks an image as [#check(Options, Use)] does.
    public static void check(ImageSpec spec, Use use) throws BlockException {
        try {
            check(spec.tree(), use);
        } catch (IllegalArgumentException _) {
            // The command reports an invalid name when it opens the image.
        }
    }

    /// Keeps a command from taking an image that a disk has left for that disk.
    public static void check(Options tree, Use use) throws BlockException {
        try {
            String given = ImagePlace.locate(tree);
            switch (use) {
                case SERVE -> ReplicaState.requireOutsidePair(tree);
                case GROW -> ReplicaState.requireOutsideQuorum(tree);
                case WRITE, EDIT -> ReplicaState.requireNone(tree);
                case READ, REPLICATE, MAINTAIN, OVERWRITE -> {}
            }
            boolean writes = use != Use.READ && use != Use.OVERWRITE;
            NamedImage image = new NamedImage(SwitchStore.HOST, given, Start.NONE, !writes);
            if (use == Use.OVERWRITE) {
                QuorumMarks.deleteBeside(given);
                HostStates.usual().forget(List.of(given));
                CopyClaim.forget(given);
                if (image.facts != null || given.startsWith(ImagePlace.QUORUM)) {
                    SwitchStore.HOST.overwrite(given);
                }
            } else if (use != Use.MAINTAIN || image.overlay() == null) {
                Current _ = image.resolve();
            }
            if (use == Use.WRITE || use == Use.SERVE || use == Use.GROW) {
                BaseRule.check(tree, List.of());
            }
        } catch (IOException e) {
            throw new BlockException(Kind.INVALID, String.valueOf(e.getMessage()), e);
        }
    }

    /// Checks the target of a copy before it is created or opened. No option overrides the refusals.
    public static void checkTarget(ImageSpec target) throws BlockException {
        try {
            ReplicaState.requireNone(target.tree());
            BaseRule.check(target.tree(), List.of());
        } catch (IllegalArgumentException _) {
            // The command reports an invalid name when it opens the image.
        }
    }

    /// Checks two images that a command compares. A disk's old image may be compared with its current one.
    public static void checkCompared(ImageSpec first, ImageSpec second) throws IOException {
        for (List<ImageSpec> pair : List.of(List.of(first, second), List.of(second, first))) {
            String other = locate(pair.getLast());
            if (!new NamedImage(SwitchStore.HOST, locate(pair.getFirst()), Start.NONE, true).leadsTo(other)) {
                check(pair.getFirst(), Use.READ);
            }
        }
    }

    private static String locate(ImageSpec spec) throws BlockException {
        try {
            return ImagePlace.locate(spec.tree());
        } catch (IllegalArgumentException _) {
            // The command reports an invalid name when it opens the image.
            return "";
        }
    }

    /// Returns the top image of the disk whose backing image the named one has become, or null.
    public @Nullable String overlay() {
        return rule == SwitchRule.BACKING_IMAGE && !facts().isCurrent() ? current() : null;
    }

    /// Returns the named image, or what is recorded about it if it is missing.
    public ImagePlace place() {
        return place;
    }

    /// Whether a disk has left the named image for this one.
    public boolean leadsTo(String given) {
        return rule.verdict != Verdict.OPEN
                && rule != SwitchRule.REPLACED
                && facts().last().place().name().equals(ImagePlace.of(given).name());
    }

    /// Whether the command may only read the image, and must leave its record to the disk that has left it.
    public boolean isProtected() {
        return rule.verdict == Verdict.PROTECT || isMarked;
    }

    /// Applies the verdict, and prints its warning.
    ///
    /// @return what a server opens instead of the named image, or null
    public @Nullable Current resolve() throws BlockException {
        if (facts == null) {
            checkQuorumMarks();
            return null;
        } else if (rule.verdict == Verdict.OPEN) {
            if (rule == SwitchRule.RECREATED && facts().isOwn()) {
                System.err.printf(
                        "warning: %s was created while its disk's current image %s was missing, and is served as a new disk. If that image still exists, name it in the start command%n",
                        place.given(), current());
            }
            return null;
        } else if (rule.verdict == Verdict.WARN) {
            if (!facts().isOverwritten() && !facts().found().isEmpty()) {
                System.err.printf(
                        "warning: %s has been replaced or modified since a disk left it for %s. It is opened as it is%n",
                        place.given(), current());
            }
            return null;
        } else if (rule.verdict == Verdict.REFUSE || (isProtected() && !reads)) {
            throw refusal(remedy());
        } else if (isMovedFile() && !allowsOutdated && !QemuLink.isUsed()) {
            throw refusal("%s. To read the data from before the switch, pass %s".formatted(remedy(), ALLOW_OUTDATED));
        } else if (rule.verdict == Verdict.FOLLOW && facts().last().options().isEmpty()) {
            throw refusal(
                    "The record is a copy that this host cannot verify. If you trust that image, name it instead");
        }
        System.err.println("warning: " + fact());
        return isProtected() ? null : facts().last();
    }

    /// Whether the image is the very file from which a disk has moved, and neither a copy of it nor a snapshot's base.
    private boolean isMovedFile() {
        return rule == SwitchRule.ABANDONED
                && !facts().last().uses(facts().record().image())
                && !SwitchStore.hasCopiedMark(place);
    }

    /// Rejects a copied disk if an overlay's header leads to a backing image of the original, which a merge changes.
    /// The backing images of the named image are the operator's choice, and may be shared.
    ///
    /// @param opened what a server has opened in place of the named image
    public void requireOwnBackingImages(Current opened) throws IOException {
        List<String> layers = facts().last().layers();
        int end = Math.min(layers.size(), opened.layers().size()) - 1;
        String overlay = current();
        for (int depth = 1; depth < end && !ImagePlace.of(overlay).matches(place); depth++) {
            String used = opened.layers().get(depth);
            String[] own = layers.get(depth).split(" ", 2);
            // A layer that is neither the copy's nor the original's is the result of `img rebase`.
            if (!used.equals(layers.get(depth)) && used.equals(SwitchStore.originalLayer(place, depth))) {
                String original = used.split(" ", 2)[1];
                if (new File(own[1]).isFile() && !Files.isSameFile(Path.of(own[1]), Path.of(original))) {
                    throw new IOException(
                            ("cannot serve %1$s: it names the backing image %2$s instead of the copy %3$s. Run:"
                                            + " lockstep img rebase -u -F %4$s -b %5$s %6$s")
                                    .formatted(
                                            overlay,
                                            original,
                                            own[1],
                                            own[0],
                                            ShellWords.quoted(own[1]),
                                            ShellWords.quoted(overlay)));
                }
            }
            overlay = own[1];
        }
    }

    private void checkQuorumMarks() throws BlockException {
        SwitchRecord mark = new QuorumMarks(store, place).find();
        if (mark == null) {
            return;
        }
        isMarked = true;
        String fact = "%s is outdated: its disk has switched from %s to %s"
                .formatted(
                        place.given(),
                        mark.image().given(),
                        mark.current().place().given());
        if (!reads) {
            throw new BlockException(
                    Kind.INVALID,
                    ("%s. Use those paths again, or name that image at its present path. If the quorum is its backing"
                                    + " image, first store the children's new paths with `lockstep img rebase -u`. To"
                                    + " use the quorum without the later writes, run: lockstep disk forget %s")
                            .formatted(fact, ShellWords.quoted(place.given())));
        }
        System.err.println("warning: " + fact);
    }

    private String remedy() {
        if (facts().isCurrent()) {
            return "Correct the command, as the chain is now: "
                    + String.join(", ", facts().last().layers()).replaceFirst("[ ,]*$", "");
        } else if (rule == SwitchRule.CURRENT_LOST) {
            return "That image is missing or has been replaced. Make it available again, or if it was copied or"
                    + " renamed, name it instead";
        } else if (rule != SwitchRule.AMBIGUOUS) {
            return "Name that image or its server instead";
        }
        return facts().last().uses(place)
                ? "Other content now has the old name. The current image depends on the former content, so name it only if that is unchanged"
                : "Other content now has the old name. Name the current image instead";
    }

    private Facts facts() {
        return Objects.requireNonNull(facts);
    }

    private String current() {
        return facts().last().place().given();
    }

    private String fact() {
        return current().equals(place.name())
                ? "the format or the backing images of %s have changed".formatted(current())
                : "%s is outdated: its disk has switched to %s"
                        .formatted(
                                place.given(),
                                current().isEmpty()
                                        ? "a temporary node"
                                        : current() + " ("
                                                + facts().last()
                                                        .layers()
                                                        .getFirst()
                                                        .strip() + ")");
    }

    /// Returns an error with the facts and a remedy. A command that writes also gets the way back to the named image.
    public BlockException refusal(String remedy) {
        String use = facts().isReplaced()
                ? "serve what now has the old name, as after converting the disk back"
                : "use the old image without the later writes";
        // A quorum's location does not open it, which deleting its note requires.
        String command = place.given().startsWith(ImagePlace.QUORUM)
                ? " `lockstep disk forget` with the quorum's name"
                : ": lockstep disk forget " + ShellWords.quoted(place.given());
        String back = ". To %s, stop the disk's server, and run%s".formatted(use, command);
        return new BlockException(Kind.INVALID, fact() + ". " + remedy + (reads ? "" : back));
    }
}
