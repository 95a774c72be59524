package dev.lockstep.image;

import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.TreeMap;

/// The kinds of objects that `--object` and `object-add` define, with the properties that each has
/// besides its id.
public enum ObjectType {
    /// Rules for clients.
    AUTHZ_LIST("authz", "policy=QAuthZListPolicy rules=QAuthZListRule"),
    /// The same from a file.
    AUTHZ_LIST_FILE("authz", "filename=string refresh=bool"),
    /// One client that is let in.
    AUTHZ_SIMPLE("authz", "identity=string"),
    /// Taken and without effect.
    IOTHREAD(
            "event-loop-base",
            "aio-max-batch=int poll-grow=int poll-max-ns=int poll-shrink=int thread-pool-max=int"
                    + " thread-pool-min=int"),
    /// What protects disks.
    REPAGENT(
            "object",
            "freeze-hook=string hub=string insecure=bool name=string status=RepagentStatus"
                    + " tls-creds=string tls-hostname=string"),
    /// A password.
    SECRET("secret_common", "data=string file=string format=QCryptoSecretFormat iv=string keyid=string"),
    /// Limits that several nodes share.
    THROTTLE_GROUP("object", "limits=ThrottleLimits"),
    /// Keys that both sides have.
    TLS_CREDS_PSK("tls-creds", "dir=string endpoint=QCryptoTLSCredsEndpoint priority=string username=string"),
    /// Certificates.
    TLS_CREDS_X509(
            "tls-creds",
            "dir=string endpoint=QCryptoTLSCredsEndpoint passwordid=string priority=string"
                    + " sanity-check=bool verify-peer=bool");

    private final String parent;
    private final String properties;

    /// @param properties `name=type`, with spaces between
    ObjectType(String parent, String properties) {
        this.parent = parent;
        this.properties = properties;
    }

    /// What it is called: `tls-creds-x509`.
    public String label() {
        return name().toLowerCase(Locale.ROOT).replace('_', '-');
    }

    /// What QEMU derives it from.
    public String parent() {
        return parent;
    }

    /// The types of its properties by their names, which are sorted.
    public Map<String, String> properties() {
        Map<String, String> types = new TreeMap<>();
        for (String property : properties.split(" ", -1)) {
            String[] parts = property.split("=", -1);
            types.put(parts[0], parts[1]);
        }
        if (this == THROTTLE_GROUP) {
            ThrottleLimits.NAMES.forEach(name -> types.put("x-" + name, "int"));
        }
        return types;
    }

    /// What `--object help` prints, or `--object TYPE,help`.
    ///
    /// @param asked what precedes `help`; empty for all types
    /// @throws IllegalArgumentException if there is no such type
    public static String help(String asked) {
        StringBuilder text = new StringBuilder();
        if (asked.isEmpty()) {
            text.append("List of user creatable objects:\n");
            List.of(values())
                    .forEach(type -> text.append("  ").append(type.label()).append('\n'));
            return text.toString();
        }
        text.append(asked).append(" options:\n");
        of(asked).properties().forEach((name, type) -> text.append("  %s=<%s>%n".formatted(name, type)));
        return text.toString();
    }

    /// The type of this name.
    ///
    /// @throws IllegalArgumentException if there is none, with the names of all
    public static ObjectType of(String label) {
        for (ObjectType type : values()) {
            if (type.label().equals(label)) {
                return type;
            }
        }
        throw new IllegalArgumentException("unknown object type '%s'; the available types are %s"
                .formatted(
                        label,
                        String.join(
                                ", ",
                                List.of(values()).stream()
                                        .map(ObjectType::label)
                                        .toList())));
    }
}
