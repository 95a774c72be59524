package dev.lockstep.build;

import java.util.List;

/// The command lines of the training runs, in the syntax of `Rehearsal`. [StartCaches] creates their input files.
final class TrainingCommands {
    private static final String DISK = "nbd+unix:///?socket=socket";

    static final List<String> NBD = List.of("nbd -f qcow2 -k once plain.qcow2", "nbd -f raw -t -e 0 -k socket disk");

    /// The last server also answers the commands of [#TOOLS] that use TLS. On a busy machine, the first
    /// handshake can exceed the default limit.
    static final List<String> QUORUM = List.of(
            "nbd -f raw -k first quorum:2/3:child0:child1:child2",
            "quorum verify quorum:2/3:child0:child1:child2",
            "daemon --chardev socket,id=qmp,path=second,server=on,wait=off --monitor chardev=qmp",
            "nbd --object tls-creds-psk,id=tls,dir=.,endpoint=server --tls-creds tls -t -e 0 -k secure"
                    + " --handshake-limit=0 --image-opts driver=quorum,vote-threshold=2,children.0.filename=child0,children.0.driver=file"
                    + ",children.1.filename=child1,children.1.driver=file,children.2.filename=child2,children.2.driver=file");

    static final List<String> TOOLS = List.of(
            "info nbds+unix://qemu@/?socket=secure&tls-psk-file=keys.psk",
            "copy nbds+unix://qemu@/?socket=secure&tls-psk-file=keys.psk null:",
            "info " + DISK,
            "info --json --list " + DISK,
            "info --map " + DISK,
            "copy " + DISK + " copy",
            "copy copy copied",
            "copy copy " + DISK,
            "copy -p " + DISK + " null:",
            "img convert -f raw -O qcow2 " + DISK + " fetched",
            "img convert --force -f qcow2 -O raw fetched copied",
            "img info " + DISK,
            "io -f raw -c write_-q_0_64k -c read_-q_0_64k " + DISK);

    static final List<String> IMAGES = List.of(
            "img convert -U -m 16 -W -f raw -O raw disk raw",
            "img convert -c -f raw -O qcow2 raw made",
            "img convert -c -O qcow2 -o compression\\_type=zstd raw zstd",
            "img convert -O vmdk made vmdk",
            "img convert -O vhdx zstd vhdx",
            "img convert -O raw vmdk unpacked",
            "img compare vhdx unpacked",
            "img create -f qcow2 -b unpacked -F raw upper",
            "io -c write_-q_0_64k upper",
            "img info --backing-chain upper",
            "img commit upper",
            "img rebase -b raw -F raw upper",
            "img create -f qcow2 image 4M",
            "img convert -f raw -O qcow2 raw image",
            "img convert -f qcow2 -O raw image exported",
            "img measure -O qcow2 image",
            "img check image",
            "img info image",
            "img info --output=json image",
            "img map image",
            "img map --output=json image",
            "io -f qcow2 -c write_-q_0_64k -c read_-q_0_64k image",
            "img compare raw exported");

    /// The command line of the node `%1$s`, whose peer is `%2$s`. `@NAME` stands for a TCP address on loopback.
    static final String NODE = "colo node --name vm1 --disk %1$s -f raw --mode sync --tls-psk keys.psk"
            + " --listen @%1$s.nbd --monitor @%1$s.qmp --export unix:%1$s.export --peer @%2$s.nbd --peer-monitor @%2$s.qmp";

    /// Takes a node through both roles, so that no client waits for class loading in a first switchover.
    static final List<String> ROLE_CHANGES = List.of(
            "colo failover --monitor @a.qmp --tls-psk keys.psk --to latest --force",
            "colo switchover --monitor @a.qmp --tls-psk keys.psk",
            "io -f raw -c write_-q_0_4k -c read_-q_0_4k nbd+unix:///vm1?socket=a.export",
            "colo switchover --monitor @b.qmp --tls-psk keys.psk",
            "io -f raw -c write_-q_0_4k -c read_-q_0_4k nbd+unix:///vm1?socket=b.export",
            "io -f raw -c write_-q_0_4k -c read_-q_0_4k nbd+unix:///vm1?socket=a.export");

    static final String DAEMON = "daemon --chardev socket,id=qmp,path=qmp,server=on,wait=off --monitor chardev=qmp"
            + " --blockdev file,node-name=file,filename=base --blockdev raw,node-name=base,file=file"
            + " --device virtio-blk,id=guest,drive=base --blockdev file,node-name=saved,filename=saved"
            + " --nbd-server addr.type=unix,addr.path=served --export nbd,id=disk,node-name=base";

    /// Three hosts of a cluster, which `Rehearsal` runs without etcd. They also answer the queries of [#MONITOR].
    static final String HOSTS = "hosts @x.nbd @x.qmp @y.nbd @y.qmp @z.nbd @z.qmp";

    /// A run ends at its first failure, so the commands that need the cluster are last.
    static final List<String> MONITOR = List.of(
            "--help",
            "--version",
            "ctl --monitor unix:qmp blockdev-snapshot-sync node-name=base snapshot-file=mid snapshot-node-name=mid",
            "ctl --monitor unix:qmp blockdev-snapshot-sync node-name=mid snapshot-file=top snapshot-node-name=top",
            "ctl --monitor unix:qmp block-commit job-id=job device=top top-node=mid",
            "ctl --monitor unix:qmp query-named-block-nodes",
            "colo status --monitor @a.qmp --tls-psk keys.psk",
            "colo status --json --monitor @a.qmp --tls-psk keys.psk",
            "volume list --monitor unix:host0.control",
            "volume list --json --monitor unix:host0.control",
            "guest list --monitor unix:host0.control");

    static final List<String> BACKUP = List.of(
            "backup run --monitor unix:qmp --disk saved --repo repository",
            "backup run --monitor unix:qmp --disk saved --repo repository",
            "backup verify --repo repository",
            "backup list --repo repository");

    private TrainingCommands() {}
}
