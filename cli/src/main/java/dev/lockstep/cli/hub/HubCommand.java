package dev.lockstep.cli.hub;

import dev.lockstep.cli.common.CommandGroup;
import picocli.CommandLine.Command;

/// `lockstep hub`, the parent of the hub's commands.
@Command(
        name = "hub",
        description = {
            "Store replicas of other hosts' disks, and restore them to any recovery point.",
            "",
            "Without --monitor, --config or LOCKSTEP_MONITOR, the commands use the default monitor socket of the "
                    + "hub on this host."
        },
        subcommands = {
            HubServeCommand.class,
            HubControlCommands.Status.class,
            HubControlCommands.Points.class,
            HubControlCommands.Mark.class,
            HubControlCommands.Test.class,
            HubControlCommands.Failover.class,
            HubControlCommands.Failback.class,
            HubControlCommands.Accept.class,
            HubVerifyCommand.class
        },
        footer = {
            "",
            "Examples. Start the hub, then an agent on each source host:",
            "  lockstep hub serve --dir /replicas --tls-certificates /etc/lockstep",
            "  lockstep agent --help",
            "On the hub:",
            "  lockstep hub status                       show the state of each machine",
            "  lockstep hub mark vm1 before-upgrade      create a named recovery point",
            "  lockstep hub test vm1 --at 14:03:20       test a recovery",
            "  lockstep hub failover vm1 --at 14:03:20   fail over to the hub"
        })
public final class HubCommand extends CommandGroup {}
