package dev.lockstep.cli.vm;

import dev.lockstep.cli.common.CommandGroup;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import picocli.CommandLine;
import picocli.CommandLine.Command;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Model.OptionSpec;

/// `lockstep vm`: the commands for a fault-tolerant virtual machine.
@Command(
        name = "vm",
        customSynopsis = {"lockstep vm [run] --config FILE -- QEMU [ARGUMENT...]", "       lockstep vm COMMAND [NAME]"},
        description = "Run a virtual machine that continues, with its memory, when its host dies.",
        subcommands = {
            VmRunCommand.class,
            VmStatusCommand.class,
            VmFailoverCommand.class,
            VmSwitchoverCommand.class,
            VmProtectCommand.class,
            VmUnprotectCommand.class,
            VmStartCommand.class,
            VmStopCommand.class
        },
        footer = {
            "",
            "Examples:",
            "  lockstep vm --config /etc/lockstep/vm1.pair -- qemu-system-x86_64 -m 2G   on both hosts",
            "  lockstep vm promote vm1      once, on the host whose disks have the data",
            "  lockstep vm status vm1       show whether the guest is protected",
            "  lockstep vm switchover vm1   move the guest to the other host",
            "  lockstep demo vm             demonstrate a failover on this host"
        })
public final class VmCommand extends CommandGroup {
    private static final Set<String> OWN_OPTIONS = Set.of("-h", "--help", "-V", "--version");

    /// Builds the command. Its help omits the options of a node that leave no choice for a virtual machine.
    public static CommandLine commandLine() {
        CommandLine vm = new CommandLine(new VmCommand());
        CommandSpec run = Objects.requireNonNull(vm.getSubcommands().get("run")).getCommandSpec();
        for (String name : List.of("--mode", "--checkpoint-every", "--on-full-buffers")) {
            OptionSpec option = Objects.requireNonNull(run.findOption(name));
            run.remove(option).addOption(option.toBuilder().hidden(true).build());
        }
        return vm;
    }

    /// Inserts the command `run` into a command line in which options follow `vm`.
    public static String[] withDefaultCommand(String... arguments) {
        if (arguments.length < 2
                || !arguments[0].equals("vm")
                || !arguments[1].startsWith("-")
                || OWN_OPTIONS.contains(arguments[1])) {
            return arguments;
        }
        List<String> whole = new ArrayList<>(List.of(arguments));
        whole.add(1, "run");
        return whole.toArray(String[]::new);
    }
}
