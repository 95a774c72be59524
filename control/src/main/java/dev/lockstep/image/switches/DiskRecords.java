package dev.lockstep.image.switches;

import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.ImageFiles;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Registry;
import dev.lockstep.image.BaseRule;
import dev.lockstep.image.QuorumNotes;
import dev.lockstep.image.switches.SwitchRecord.Current;
import java.io.File;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;

/// The changes that concern all records of a disk.
public record DiskRecords(SwitchStore store) {
    /// Deletes the records of a disk whose server has been started with the name of the current image.
    ///
    /// @param options open that image
    public void retire(ImagePlace current, Options options, String server) throws IOException {
        // Earlier releases have stored the server only in the record of its start command's image.
        List<SwitchRecord> rest = new ArrayList<>(store.list(current));
        rest.removeIf(it -> !it.isOf(server) && !it.start().equals(SwitchRecord.Start.NONE));
        List<SwitchRecord> trail = new ArrayList<>();
        rest.stream().filter(it -> it.image().name().equals(current.name())).forEach(trail::add);
        List<ImagePlace> images = new ArrayList<>(List.of(current));
        for (int at = 0; at < images.size(); at++) {
            ImagePlace image = images.get(at);
            for (SwitchRecord record : List.copyOf(rest)) {
                if (record.current().place().matches(image) && rest.remove(record)) {
                    trail.add(record);
                    images.add(record.image());
                }
            }
        }
        if (trail.stream().anyMatch(it -> it.isOf(server))) {
            BaseRule.releaseLeft(options);
            // In this order, no crash leaves a trail that ends before the current image.
            for (SwitchRecord record : trail.reversed()) {
                if (FileCalls.callWithin(SwitchStore.TIMEOUT, () -> store.delete(record.image()))
                        .isEmpty()) {
                    throw new IOException("the drive of %s does not respond"
                            .formatted(record.image().given()));
                }
            }
        }
    }

    /// Makes an image current again. Returns whether it had a record.
    ///
    /// @throws IOException if its disk is being served, or its server would keep a copy of the record
    public boolean forget(ImagePlace image) throws IOException {
        return forget(image, Options.EMPTY.with("filename", image.given()));
    }

    private boolean forget(ImagePlace image, Options options) throws IOException {
        store.requireAllCopies(image);
        ImagePlace current = currentOf(image);
        if (store.isServed(current) || ImageFiles.hasOtherReader(current.name(), false)) {
            throw new IOException(
                    "cannot forget %s: its disk is in use as %s. Stop the server or the program that has that image open"
                            .formatted(image.given(), current.given()));
        }
        releaseOverlays(image, options);
        redirect(current, image);
        return store.delete(image);
    }

    /// Makes an image current again, as [#forget(ImagePlace)] does, and also deletes the note in a quorum's state.
    public boolean forget(Options image, Registry drivers) throws IOException {
        String location = ImagePlace.locate(image);
        boolean hadRecord = forget(ImagePlace.of(location), image);
        boolean hadNote = location.contains(ImagePlace.QUORUM + "[") && QuorumNotes.forget(image, drivers);
        return hadRecord || hadNote;
    }

    /// The overlays that a disk's snapshots have put on an image are given up when it returns to that image.
    private void releaseOverlays(ImagePlace image, Options options) throws IOException {
        List<String> files = new ArrayList<>(List.of(currentOf(image).name()));
        for (SwitchRecord record : store.list(image)) {
            if (record.image().name().equals(image.name())) {
                files.add(record.current().place().name());
                store.follow(record.current()).layers().forEach(it -> files.add(it.replaceFirst("^\\S* ", "")));
            }
        }
        List<String> _ = BaseRule.release(options, files);
    }

    /// Makes a backing image current again, after a disk's top image has been committed into it offline.
    public void committed(Options top, String base) throws IOException {
        ImagePlace image = ImagePlace.of(new File(base).getAbsolutePath());
        ImagePlace current = ImagePlace.of(ImagePlace.locate(top));
        boolean isFormer = currentOf(image).name().equals(current.name());
        redirect(current, image);
        if (isFormer) {
            store.delete(image);
        }
    }

    /// Returns the image to which the records of an image lead, or a place without a name.
    private ImagePlace currentOf(ImagePlace image) {
        try {
            for (SwitchRecord record : store.find(image.given()).records()) {
                return store.follow(record.current()).place();
            }
        } catch (IOException _) {
            // A damaged record leads nowhere.
        }
        return new ImagePlace("", "", "");
    }

    /// Leads the records that end at an overlay to one of its backing images, whose next write invalidates the overlay.
    private void redirect(ImagePlace overlay, ImagePlace base) throws IOException {
        List<SwitchRecord> changed = new ArrayList<>();
        for (SwitchRecord record : store.list(base)) {
            if (!record.current().uses(base) || record.image().name().equals(base.name())) {
                continue;
            }
            Current last = store.follow(record.current());
            Current below = last.options().isEmpty() ? null : last.backingImage(base);
            if (below != null && last.place().name().equals(overlay.name())) {
                changed.add(new SwitchRecord(
                        record.image(), record.start(), record.overwritten(), below, record.modified()));
            }
        }
        for (SwitchRecord record : changed) {
            store.write(record);
        }
    }
}
