package dev.lockstep.cli.img;

import dev.lockstep.block.Urls;
import dev.lockstep.block.open.ChainLimit;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.NamePolicy;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Referrer;
import dev.lockstep.image.ContainerFile;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.FormatFacts;
import dev.lockstep.image.HeldImage;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.OverlayRecords;
import java.io.IOException;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;

/// `lockstep img accept`.
@Command(
        name = "accept",
        description = {
            "Permanently let an image and its backing images use the files and servers that they name.",
            "",
            "Use it for a chain that another program has created, if you trust it. It prints the names, and changes no"
                    + " image. URLs still need --allow-url."
        },
        footer = {"", "Example:", "  lockstep img accept disk.qcow2"})
final class AcceptCommand implements Callable<Integer> {
    @Mixin
    private ImageFile image = new ImageFile();

    @Override
    public Integer call() throws IOException {
        NamePolicy.allow(List.of(), List.of(NamePolicy.ANY));
        Set<String> seen = new HashSet<>();
        for (ImageSpec next = image.spec(); next != null && seen.add(next.text()); next = accept(next)) {
            ChainLimit.check(seen.size());
        }
        return 0;
    }

    /// Records the names in one image, and returns its backing image, or null if there is none to visit.
    private static @Nullable ImageSpec accept(ImageSpec spec) throws IOException {
        Inherited shared = Images.inherited(true, "writeback", true);
        try (ContainerFile container = ContainerFile.open(spec, shared);
                HeldImage held = new HeldImage(spec, container, shared)) {
            FormatFacts facts = held.readFacts();
            // The image's own token may be known to its supplier.
            Referrer referrer = container.referrer(null);
            List<String> names = new ArrayList<>(held.dataNames(facts));
            names.removeIf(it -> NamePolicy.isInDirectoryOf(referrer, it));
            ImageSpec backing = spec.backing(container.filename(), facts, names::add);
            for (String name : names) {
                if (!NamePolicy.urlsIn(Drivers.NAMES.names(), new Option.Text(name))
                        .isEmpty()) {
                    return null;
                }
                OverlayRecords.add(referrer, name);
                System.out.println(Urls.redact("%s may use %s".formatted(spec.text(), name)));
            }
            return backing;
        }
    }
}
