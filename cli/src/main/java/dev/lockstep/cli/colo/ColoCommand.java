package dev.lockstep.cli.colo;

import dev.lockstep.cli.common.CommandGroup;
import dev.lockstep.cli.mount.MountCommands;
import picocli.CommandLine.Command;

/// `lockstep colo`: the commands for a replicated pair.
@Command(
        name = "colo",
        description = "Set up, run and control a synchronously replicated pair, or up to five copies.",
        subcommands = {
            InitCommand.class,
            NodeCommand.class,
            StatusCommand.class,
            MemberCommand.class,
            SwitchoverCommand.class,
            FailoverCommand.class,
            ContinueCommand.class,
            VerifyCommand.class,
            PairResizeCommand.class,
            MountCommands.Mount.class,
            MountCommands.Unmount.class,
            MountCommands.MapDevice.class,
            MountCommands.Unmap.class,
            ResyncCommand.class,
            CheckpointCommand.class,
            AttachCommand.class,
            PrimaryCommand.class,
            SecondaryCommand.class
        },
        footer = {
            "",
            "A flush that the primary has acknowledged is on both disks while the pair is in sync. An outdated",
            "disk is not promoted without --force. Without an arbiter, a node cannot tell a dead peer from a",
            "broken link, so the primary holds its writes, and you decide: fence one node, and run",
            "`continue` on the primary or `failover` on the secondary.",
            "",
            "A control command selects its node with the pair's name (for /etc/lockstep/NAME.pair), with",
            "--config FILE, or with --monitor ADDRESS.",
            "",
            "Examples:",
            "  lockstep colo init --name vm1 --disk /dev/vg0/vm1 alpha bravo   write the configuration",
            "  lockstep colo promote vm1        choose the first primary of a new pair",
            "  lockstep colo status             list the pairs on this host",
            "  lockstep colo switchover vm1     swap the primary and the secondary",
            "  lockstep colo failover vm1       take over from a primary that is lost",
            "  lockstep colo member add vm1 charlie   keep a third copy"
        })
public final class ColoCommand extends CommandGroup {}
