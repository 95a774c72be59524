package dev.lockstep.image.switches;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.switches.SwitchRecord.Current;
import dev.lockstep.image.switches.SwitchRecord.Start;
import dev.lockstep.image.switches.SwitchRecord.Verdict;
import dev.lockstep.image.switches.SwitchStore.Found;
import java.io.File;
import java.io.IOException;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// An image that a command names, and what its records make of that name. A server follows them to the disk's current
/// image. Other commands call [#check].
///
/// @hidden
public final class NamedImage {
    /// What a command does with an image.
    ///
    /// @hidden
    public enum Use {
        /// Examines it, and gets a warning if the disk has left it.
        INSPECT,
        /// Reads it as the disk. That fails, unless it is a snapshot that the disk still depends on.
        READ,
        /// Changes it as the disk, which fails.
        WRITE,
        /// Replaces its content.
        OVERWRITE
    }

    private ImagePlace place;
    private Verdict verdict = Verdict.AS_NAMED;
    private @Nullable Current last;

    /// Reads the records of the image at a location from [ImagePlace#locate].
    public NamedImage(SwitchStore store, String given, Start start, boolean readOnly) throws IOException {
        Found found = store.find(given);
        place = found.place();
        for (SwitchRecord first : found.records()) {
            Current end = follow(store, first.current());
            verdict =
                    first.decide(end, place, ImagePlace.of(end.place().given()).identity(), start, readOnly);
            long time = place.identity().isEmpty() || !end.uses(first.image()) ? 0 : new File(given).lastModified();
            boolean changed = found.records().stream()
                    .filter(it -> it.current().serial() == first.current().serial())
                    .allMatch(it -> it.modified() != 0 && it.modified() != time);
            verdict = verdict == Verdict.FOLLOW && time != 0 && changed ? Verdict.AMBIGUOUS : verdict;
            if (verdict != Verdict.AS_NAMED) {
                last = end;
                place = place.identity().isEmpty() ? first.image() : place;
                return;
            }
        }
    }

    /// Returns the end of a trail of records. It has no cycle, since the serial numbers must grow.
    private static Current follow(SwitchStore store, Current from) throws IOException {
        for (Current at = from; ; ) {
            Current known = at;
            at = store.find(known.place().given()).records().stream()
                    .filter(next -> next.image().identity().equals(known.place().identity()))
                    .map(SwitchRecord::current)
                    .filter(next -> next.serial() > known.serial())
                    .findFirst()
                    .orElse(null);
            if (at == null) {
                return known;
            } else if (known.options().isEmpty()) {
                at = new Current(at.serial(), at.place(), Options.EMPTY, at.layers(), at.readOnly());
            }
        }
    }

    /// Whether the start command of another disk, which has used this image earlier, still needs its record.
    public static boolean leadsToOtherDisk(SwitchStore store, ImagePlace image) throws IOException {
        for (SwitchRecord record : store.find(image.given()).records()) {
            ImagePlace end = follow(store, record.current()).place();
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
            if (use == Use.OVERWRITE) {
                SwitchStore.HOST.overwrite(given);
                return;
            }
            NamedImage image = new NamedImage(SwitchStore.HOST, given, Start.NONE, use != Use.WRITE);
            if (use != Use.INSPECT) {
                image.requireCurrent();
            }
            image.warn();
        } catch (IOException e) {
            if (use != Use.INSPECT) {
                throw new BlockException(Kind.INVALID, String.valueOf(e.getMessage()), e);
            }
            System.err.println("warning: " + e.getMessage());
        }
    }

    /// Fails if the disk has left the named image, unless that is read as a snapshot.
    public void requireCurrent() throws BlockException {
        if (last != null && verdict != Verdict.SNAPSHOT) {
            throw refusal("Name that image or its server instead");
        }
    }

    /// Returns the top image of the disk whose backing image the named one has become, or null.
    public @Nullable String overlay() {
        return last != null && !last.place().name().equals(place.name()) && last.uses(place)
                ? last.place().given()
                : null;
    }

    /// Makes a base image current again, after its disk's top image has been committed into it offline.
    public static void committed(Options top, String base) throws IOException {
        NamedImage image = new NamedImage(SwitchStore.HOST, new File(base).getAbsolutePath(), Start.NONE, true);
        if (image.leadsTo(ImagePlace.locate(top))) {
            SwitchStore.HOST.delete(image.place);
        }
    }

    /// Returns the named image, or what is recorded about it if it is missing.
    public ImagePlace place() {
        return place;
    }

    /// Whether the disk has left the named image for this one.
    public boolean leadsTo(String given) {
        return last != null && last.place().name().equals(ImagePlace.of(given).name());
    }

    /// Returns what a server opens instead of the named image, or null.
    public @Nullable Current resolve() throws BlockException {
        if (verdict == Verdict.AMBIGUOUS) {
            throw refusal("Other content now has the old name. "
                    + (Objects.requireNonNull(last).uses(place)
                            ? "The current image depends on the former content, so name it only if that is unchanged"
                            : "Name the current image instead"));
        } else if (verdict == Verdict.FOLLOW
                && Objects.requireNonNull(last).options().isEmpty()) {
            throw refusal(
                    "The record is a copy that this host cannot verify. If you trust that image, name it instead");
        } else if (verdict == Verdict.UNREACHABLE) {
            throw refusal("That image is missing, has been replaced, or may belong to another server. Make it available"
                    + " again, or name the current image instead");
        }
        warn();
        return verdict == Verdict.FOLLOW ? last : null;
    }

    private void warn() {
        if (last != null) {
            System.err.println("warning: " + fact());
        }
    }

    private String fact() {
        String now = Objects.requireNonNull(last).place().given();
        return now.equals(place.name())
                ? "the format or the backing images of %s have changed".formatted(now)
                : "%s is outdated: its disk has switched to %s"
                        .formatted(
                                place.given(),
                                now.isEmpty()
                                        ? "a temporary node"
                                        : now + " (" + last.layers().getFirst().strip() + ")");
    }

    /// Returns an error with the facts, a remedy, and the way back to the named image.
    public BlockException refusal(String remedy) {
        return new BlockException(
                Kind.INVALID,
                "%s. %s. To use the old image without the later writes, run: lockstep disk forget '%s'"
                        .formatted(fact(), remedy, place.given()));
    }
}
