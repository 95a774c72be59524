package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.stream.Collectors;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import tools.jackson.databind.node.ArrayNode;

/// `lockstep img info`.
@Command(
        name = "info",
        description = {
            "Show an image's format, virtual size, disk usage, backing file and snapshots.",
            "",
            "Only the image's header is read, so the backing file need not exist."
        },
        footer = {"", "Example:", "  lockstep img info --output=json --backing-chain disk.qcow2"})
final class ImageInfoCommand implements Callable<Integer> {
    @Mixin
    private ImageFile image = new ImageFile();

    @Option(names = "--output", paramLabel = "FORM", description = "human (the default) or json.")
    private OutputForm output = OutputForm.HUMAN;

    @Option(
            names = {"-b", "--backing-chain"},
            description = "Also show all images in the backing chain.")
    private boolean chain;

    @Option(
            names = {"-U", "--force-share"},
            description = "Open the image even if another process is writing to it.")
    private boolean forceShare;

    @Override
    public Integer call() throws IOException {
        List<ImageFacts> images = images();
        if (output == OutputForm.HUMAN) {
            System.out.print(images.stream().map(ImageFacts::text).collect(Collectors.joining("\n")));
        } else if (chain) {
            ArrayNode list = Json.array();
            images.forEach(each -> list.add(each.json()));
            System.out.print(JsonOutput.of(list));
        } else {
            System.out.print(JsonOutput.of(images.getFirst().json()));
        }
        return 0;
    }

    private List<ImageFacts> images() throws BlockException {
        ImageSpec spec = image.spec();
        return chain ? ImageFacts.chain(spec, forceShare) : List.of(ImageFacts.of(spec, forceShare));
    }
}
