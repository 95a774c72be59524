package dev.lockstep.image.switches;

import dev.lockstep.image.switches.SwitchRecord.Current;
import dev.lockstep.image.switches.SwitchRecord.Start;
import java.util.stream.Stream;

/// The rules that decide what the name of a recorded image means. The first one that applies decides. They do no I/O.
enum SwitchRule {
    /// The name leads to the disk's current image, and the command describes that correctly.
    NAMES_CURRENT(Verdict.OPEN),
    /// Lockstep has created another image under the name after the disk's current image was gone.
    RECREATED(Verdict.OPEN),
    /// The disk's server does not find the current image.
    CURRENT_LOST(Verdict.REFUSE),
    /// The disk's server finds other content under the old name, and cannot tell which image is meant.
    AMBIGUOUS(Verdict.REFUSE),
    /// The server that has made the switch.
    OWN_SERVER(Verdict.FOLLOW),
    /// The disk was served read-only, so its old image lacks no write.
    NEVER_WRITTEN(Verdict.OPEN),
    /// Another file has the name. It may be a copy of the old image.
    REPLACED(Verdict.WARN),
    /// The current image reads from the named one.
    BACKING_IMAGE(Verdict.PROTECT),
    /// The file has been written since its server closed it.
    MODIFIED(Verdict.WARN),
    /// The old image is as the disk has left it.
    ABANDONED(Verdict.PROTECT);

    /// What a command gets.
    enum Verdict {
        /// The named image.
        OPEN,
        /// The named image, with a warning.
        WARN,
        /// An error if it writes, or reads the very file from which the disk has moved. Otherwise a warning.
        PROTECT,
        /// The disk's current image.
        FOLLOW,
        /// An error.
        REFUSE
    }

    /// What is known when a command names an image that has a record.
    ///
    /// @param last the end of the trail that begins with `record`
    /// @param named the image as it is now
    /// @param modified its present modification time in milliseconds since 1970; 0 if it has none
    /// @param found the present identity of the image of `last`; empty if that is missing
    /// @param asked the server's start command; [Start#NONE] for any other command
    /// @param reads whether the command only reads the image
    record Facts(
            SwitchRecord record,
            Current last,
            ImagePlace named,
            long modified,
            String found,
            Start asked,
            boolean reads) {
        boolean isCurrent() {
            return last.place().matches(named);
        }

        /// Whether the command still has the format, data file or backing images from before a switch.
        boolean hasOldLayers() {
            return asked.layers().equals(record.start().layers()) && !last.beginsWith(asked.layers());
        }

        boolean isIntact() {
            return !found.isEmpty() && found.equals(last.place().identity());
        }

        boolean isOverwritten() {
            return record.overwritten() && !named.identity().isEmpty();
        }

        /// Whether the image was overwritten without a sign that the disk still existed.
        boolean hasOutlivedDisk() {
            return isOverwritten() && record.modified() == 0;
        }

        /// A record without the old image's identity has announced the target of its server's mirror.
        boolean isReplaced() {
            String old = record.image().identity();
            return isOverwritten() || !(old.isEmpty() || named.identity().isEmpty() || old.equals(named.identity()));
        }

        /// Whether the server that has made the switch asks for its disk. An image through which the disk has only
        /// passed does not stand for the disk if it is read as a snapshot, or its name has been reused.
        boolean isOwn() {
            return record.isOf(asked.server())
                    && (record.isStart() || (!reads && (!isReplaced() || last.uses(record.image()))));
        }
    }

    final Verdict verdict;

    SwitchRule(Verdict verdict) {
        this.verdict = verdict;
    }

    static SwitchRule decide(Facts facts) {
        return Stream.of(values()).filter(it -> it.applies(facts)).findFirst().orElseThrow();
    }

    private boolean applies(Facts it) {
        return switch (this) {
            case NAMES_CURRENT -> it.isCurrent() && !it.hasOldLayers();
            case RECREATED -> it.hasOutlivedDisk() && it.found().isEmpty();
            case CURRENT_LOST -> it.isOwn() && !it.isIntact();
            case AMBIGUOUS ->
                it.isOwn()
                        && it.isReplaced()
                        && !it.named().name().equals(it.last().place().name());
            case OWN_SERVER -> it.isOwn();
            case NEVER_WRITTEN -> it.last().readOnly();
            case REPLACED -> it.isReplaced();
            case BACKING_IMAGE -> it.isIntact() && it.last().uses(it.record().image());
            case MODIFIED ->
                it.record().modified() != 0 && it.modified() != 0 && it.record().modified() != it.modified();
            case ABANDONED -> true;
        };
    }
}
