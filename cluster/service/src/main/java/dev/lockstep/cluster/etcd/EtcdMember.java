package dev.lockstep.cluster.etcd;

import dev.lockstep.nbd.Address;
import java.util.Locale;

/// A member of the etcd that `cluster init` has configured.
///
/// @param id its ID in etcd, in decimal
/// @param host its IP address
/// @param port its port for clients; the port for peers is the next one
/// @param state `new` if it has never started, `online` or `offline`
public record EtcdMember(String id, String host, int port, State state) {
    /// The name of the directory of that etcd's certificates and settings. A host that takes its certificates from
    /// another directory uses an existing etcd, whose members Lockstep does not change.
    public static final String DIRECTORY = "cluster.etcd";

    /// Whether a member is running.
    public enum State {
        /// It has never started.
        NEW,
        /// It responds.
        ONLINE,
        /// It does not respond.
        OFFLINE;

        @Override
        public String toString() {
            return name().toLowerCase(Locale.ROOT);
        }
    }

    /// Returns the address for clients.
    public Address.Tcp address() {
        return new Address.Tcp(host, port);
    }
}
