package dev.lockstep.cli.img;

import dev.lockstep.image.BaseRule;
import java.io.IOException;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;

/// `lockstep img release`.
@Command(
        name = "release",
        description = {
            "Allow writes to a backing file although overlays still name it.",
            "",
            "Such writes corrupt the data of those overlays, which the command lists. An overlay protects the file"
                    + " again when Lockstep opens it for writing."
        },
        footer = {"", "Example:", "  lockstep img release template.raw"})
final class ReleaseCommand implements Callable<Integer> {
    @Mixin
    private ImageFile image = new ImageFile();

    @Override
    public Integer call() throws IOException {
        String base = image.spec().text();
        var released = BaseRule.release(image.spec().tree(), null);
        released.forEach(overlay -> System.out.printf("%s no longer protects %s%n", overlay, base));
        if (released.isEmpty()) {
            System.out.printf("No overlay protects %s%n", base);
        }
        return 0;
    }
}
