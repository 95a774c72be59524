package dev.lockstep.image;

import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// The object types of `--object` and `object-add`, with their properties other than `id`.
public enum ObjectType {
    /// A list of rules that authorize clients.
    AUTHZ_LIST("authz", "policy=QAuthZListPolicy rules=QAuthZListRule"),
    /// A list of authorization rules in a file.
    AUTHZ_LIST_FILE("authz", "filename=string refresh=bool"),
    /// Authorizes one client identity.
    AUTHZ_SIMPLE("authz", "identity=string"),
    /// Accepted for compatibility; has no effect.
    IOTHREAD(
            "event-loop-base",
            "aio-max-batch=int poll-grow=int poll-max-ns=int poll-shrink=int thread-pool-max=int"
                    + " thread-pool-min=int"),
    /// An agent that replicates disks to a hub.
    REPAGENT(
            "object",
            "freeze-hook=string hub=string insecure=bool name=string status=RepagentStatus"
                    + " tls-creds=string tls-hostname=string"),
    /// A password.
    SECRET("secret_common", "data=string file=string format=QCryptoSecretFormat iv=string keyid=string"),
    /// Limits that several nodes share.
    THROTTLE_GROUP("object", "limits=ThrottleLimits"),
    /// Pre-shared TLS keys.
    TLS_CREDS_PSK("tls-creds", "dir=string endpoint=QCryptoTLSCredsEndpoint priority=string username=string"),
    /// Certificates.
    TLS_CREDS_X509(
            "tls-creds",
            "dir=string endpoint=QCryptoTLSCredsEndpoint passwordid=string priority=string"
                    + " sanity-check=bool verify-peer=bool");

    private final String parent;
    private final String properties;

    /// @param properties `name=type` pairs, separated by spaces
    ObjectType(String parent, String properties) {
        this.parent = parent;
        this.properties = properties;
    }

    /// Returns the type's name, such as `tls-creds-x509`.
    public String label() {
        return name().toLowerCase(Locale.ROOT).replace('_', '-');
    }

    /// Returns the parent type in QEMU's object model.
    public String parent() {
        return parent;
    }

    /// Returns the property types, sorted by property name.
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

    /// Returns the output of `--object help` or `--object TYPE,help`.
    ///
    /// @param asked the type, or empty to list all types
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
                .formatted(label, Stream.of(values()).map(ObjectType::label).collect(Collectors.joining(", "))));
    }
}
