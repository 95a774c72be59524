package dev.lockstep.image.switches;

import dev.lockstep.block.open.NamePolicy;
import dev.lockstep.image.ImageText;
import dev.lockstep.image.OverlayRecords;
import dev.lockstep.image.switches.SwitchRecord.Current;
import java.io.IOException;
import java.util.List;
import java.util.stream.Stream;

/// Answers questions about overlays from the switch records, including those of earlier releases.
public final class SwitchedOverlays implements OverlayRecords.Switches {
    private final SwitchStore store = SwitchStore.HOST;

    @Override
    public boolean hasLinked(String overlay, String base) {
        String location = locate(base);
        String overlayLocation = locate(overlay);
        if (location.isEmpty() || overlayLocation.isEmpty()) {
            return false;
        }
        ImagePlace above = ImagePlace.of(overlayLocation);
        ImagePlace below = ImagePlace.of(location);
        // A public file gets into a chain on an image's word alone. Only a switch away from it shows that it was a
        // disk.
        List<SwitchRecord> ofOverlay = NamePolicy.isPublic(base) ? List.of() : store.list(above);
        // A record without options is a copy that a stranger may have written.
        return Stream.concat(recordsOf(below).stream(), ofOverlay.stream())
                .map(SwitchRecord::current)
                .anyMatch(chain -> !chain.options().isEmpty() && links(chain, above, below));
    }

    private static String locate(String name) {
        try {
            return ImagePlace.locate(ImageText.parse(name));
        } catch (IllegalArgumentException _) {
            return "";
        }
    }

    private static boolean links(Current chain, ImagePlace above, ImagePlace below) {
        ImagePlace upper = chain.place();
        for (String layer :
                chain.layers().stream().skip(1).filter(it -> it.contains(" ")).toList()) {
            String location = layer.split(" ", 2)[1];
            if (upper.matches(above) && ImagePlace.of(location).matches(below)) {
                return true;
            }
            upper = new ImagePlace(location, location, "");
        }
        return false;
    }

    @Override
    public boolean hasLeft(String image) {
        try {
            NamedImage named = new NamedImage(store, image, SwitchRecord.Start.NONE, false);
            return named.isProtected() && named.overlay() == null;
        } catch (IOException _) {
            // A damaged record proves nothing.
            return false;
        }
    }

    private List<SwitchRecord> recordsOf(ImagePlace image) {
        try {
            return store.find(image.given()).records();
        } catch (IOException _) {
            return List.of();
        }
    }
}
