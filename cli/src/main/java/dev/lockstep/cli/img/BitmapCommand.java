package dev.lockstep.cli.img;

import dev.lockstep.block.bitmap.DirtyBitmaps;
import dev.lockstep.block.open.Numbers;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Stack;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.IParameterConsumer;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Model.ArgSpec;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Model.OptionSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.ParameterException;
import picocli.CommandLine.Parameters;
import picocli.CommandLine.Spec;

/// `lockstep img bitmap`.
@Command(
        name = "bitmap",
        description = {
            "Modify a dirty bitmap of an image. Actions run in the order given.",
            "",
            "A qcow2 image stores its bitmaps internally, and 'lockstep img info' lists them. For other "
                    + "formats they are stored next to the image, in FILE.bitmaps."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep img bitmap --add disk.qcow2 since-monday",
            "  lockstep img bitmap --add --merge since-monday disk.qcow2 copy-of-monday"
        })
final class BitmapCommand implements Callable<Integer> {
    /// One action from the command line.
    ///
    /// @param name the option's long name
    /// @param source the source bitmap of a merge, otherwise empty
    private record Action(String name, String source) {
        boolean is(String option) {
            return name.equals(option);
        }
    }

    /// Keeps the order of the actions, each of which may be given several times.
    private static final class InOrder implements IParameterConsumer {
        @Override
        @SuppressWarnings("JdkObsolete") // It is what picocli has.
        public void consumeParameters(Stack<String> args, ArgSpec argument, CommandSpec command) {
            OptionSpec option = (OptionSpec) argument;
            boolean merges = option.longestName().equals("--merge");
            if (merges && args.isEmpty()) {
                throw new ParameterException(command.commandLine(), "--merge needs the name of a bitmap after it");
            }
            BitmapCommand bitmap = (BitmapCommand) command.userObject();
            bitmap.actions.add(new Action(option.longestName(), merges ? args.pop() : ""));
        }
    }

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    private final List<Action> actions = new ArrayList<>();

    // InOrder converts these options into the list of actions.

    @Option(
            names = "--add",
            arity = "0",
            parameterConsumer = InOrder.class,
            description = "Create the bitmap. It records writes from now on.")
    private boolean unusedAdd;

    @Option(names = "--remove", arity = "0", parameterConsumer = InOrder.class, description = "Remove the bitmap.")
    private boolean unusedRemove;

    @Option(names = "--clear", arity = "0", parameterConsumer = InOrder.class, description = "Clear all bits.")
    private boolean unusedClear;

    @Option(names = "--enable", arity = "0", parameterConsumer = InOrder.class, description = "Start recording writes.")
    private boolean unusedEnable;

    @Option(names = "--disable", arity = "0", parameterConsumer = InOrder.class, description = "Stop recording writes.")
    private boolean unusedDisable;

    @Option(
            names = "--merge",
            paramLabel = "SOURCE",
            parameterConsumer = InOrder.class,
            description = "Merge the bitmap SOURCE into it.")
    private @Nullable String unusedMerge;

    @Mixin
    private ImageFile image = new ImageFile();

    @Option(
            names = {"-b", "--source-file"},
            paramLabel = "FILE",
            description = "The image that contains SOURCE.")
    private @Nullable String sourceFile;

    @Option(
            names = {"-F", "--source-format"},
            paramLabel = "FMT",
            description = "The format of the image that contains SOURCE.")
    private @Nullable String sourceFormat;

    @Option(
            names = {"-g", "--granularity"},
            paramLabel = "SIZE",
            description = "With --add: the number of bytes per bit. Default: the cluster size.")
    private @Nullable String granularity;

    @Parameters(index = "1", paramLabel = "BITMAP", description = "The bitmap's name.")
    @SuppressWarnings("NullAway.Init")
    private String name;

    @Override
    public Integer call() throws IOException {
        checkArguments();
        NamedImage.check(image.spec(), Use.MAINTAIN);
        try (OpenImage opened = Images.openAlone(image.spec(), "writeback")) {
            DirtyBitmaps bitmaps = opened.image().bitmaps();
            if (sourceFile == null) {
                run(bitmaps, bitmaps);
                return 0;
            }
            ImageSpec source = new ImageSpec(sourceFile, sourceFormat, false, image.objects());
            try (OpenImage other = Images.openAlone(source, Images.inherited(true, "writeback", false))) {
                run(bitmaps, other.image().bitmaps());
            }
        }
        return 0;
    }

    private void checkArguments() {
        require(!actions.isEmpty(), "an action is required: --add, --remove, --clear, --enable, --disable or --merge");
        require(granularity == null || has("--add"), "-g requires --add");
        require(sourceFile == null || has("--merge"), "-b requires --merge");
        require(sourceFormat == null || sourceFile != null, "-F requires -b");
    }

    private boolean has(String option) {
        return actions.stream().anyMatch(action -> action.is(option));
    }

    private void require(boolean possible, String reason) {
        if (!possible) {
            throw new ParameterException(spec.commandLine(), reason);
        }
    }

    private void run(DirtyBitmaps bitmaps, DirtyBitmaps sources) throws IOException {
        for (Action action : actions) {
            switch (action.name) {
                case "--add" -> bitmaps.add(name, granularity == null ? 0 : Numbers.bytes("-g", granularity), true);
                case "--remove" -> bitmaps.remove(name);
                case "--clear" -> bitmaps.clear(name);
                case "--enable" -> bitmaps.enable(name, true);
                case "--disable" -> bitmaps.enable(name, false);
                default -> bitmaps.merge(name, sources.existing(action.source), sources.size());
            }
        }
    }
}
