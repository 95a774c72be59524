package dev.lockstep.it.member;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.it.Etcd;

/// Runs the tests of [EtcdFaultsIT] against etcd 3.5.
@NeedsRoot
class Etcd35FaultsIT extends EtcdFaultsIT {
    @Override
    Etcd.Release release() {
        return Etcd.Release.DEBIAN_13;
    }
}
