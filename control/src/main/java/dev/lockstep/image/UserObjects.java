package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.filter.throttle.Limits;
import dev.lockstep.block.filter.throttle.ThrottleGroup;
import dev.lockstep.block.filter.throttle.ThrottleOpener;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Option.Text;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.block.text.TextFile;
import dev.lockstep.nbd.tls.ReloadedFiles;
import dev.lockstep.nbd.tls.TlsAuthorization;
import dev.lockstep.nbd.tls.TlsAuthorization.Rule;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.nbd.tls.TlsCredentials.Endpoint;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentSkipListMap;
import org.jspecify.annotations.Nullable;
import tools.jackson.core.JacksonException;

/// The objects defined by `--object TYPE,id=ID,...` or `object-add`, by ID. [ObjectType] lists the
/// types.
public final class UserObjects {
    /// No objects.
    public static final UserObjects NONE = new UserObjects();

    private static final String TYPE = "qom-type";

    private final Map<String, TlsCredentials> credentials = new ConcurrentHashMap<>();
    private final Map<String, TlsAuthorization> authorizations = new ConcurrentHashMap<>();
    private final Map<String, ThrottleGroup> throttleGroups = new ConcurrentHashMap<>();
    private final Map<String, Secret> secrets = new ConcurrentHashMap<>();
    private final Map<String, DiskAgent> agents = new ConcurrentHashMap<>();
    private final DiskAgent.Maker maker;
    private final Map<String, Options> definitions = new ConcurrentSkipListMap<>();

    /// The verdict of a rule, or the default verdict of a list.
    private enum Policy {
        ALLOW,
        DENY
    }

    /// How a rule's pattern is matched.
    private enum Format {
        EXACT,
        GLOB
    }

    /// The GnuTLS priority strings that Lockstep's fixed TLS settings satisfy.
    private static final Set<String> USUAL_PRIORITIES = Set.of("NORMAL", "SECURE128", "@SYSTEM");

    /// Creates an empty set that cannot hold agents.
    public UserObjects() {
        this(DiskAgent.Maker.NONE);
    }

    /// Creates an empty set.
    ///
    /// @param maker creates `repagent` objects
    public UserObjects(DiskAgent.Maker maker) {
        this.maker = maker;
    }

    /// Parses the `--object` options of a command line.
    ///
    /// @throws IllegalArgumentException if one is invalid
    public static UserObjects parse(List<String> definitions) {
        UserObjects objects = new UserObjects();
        for (String definition : definitions) {
            try {
                objects.add(
                        definition.startsWith("{") ? JsonOptions.parse(definition) : KeyValues.parse(definition, TYPE));
            } catch (IllegalArgumentException | BlockException e) {
                throw new IllegalArgumentException("--object: " + e.getMessage());
            }
        }
        return objects;
    }

    /// Lets nodes refer to the objects of another set. They are not listed here, and a new object may take their ID.
    public void borrow(UserObjects other) {
        secrets.putAll(other.secrets);
        credentials.putAll(other.credentials);
        throttleGroups.putAll(other.throttleGroups);
    }

    /// The TLS credentials of this name, or null.
    public @Nullable TlsCredentials findCredentials(String id) {
        return credentials.get(id);
    }

    /// The throttle group of this name, or null.
    public @Nullable ThrottleGroup findThrottleGroup(String id) {
        return throttleGroups.get(id);
    }

    /// The agent of this name, or null.
    public @Nullable DiskAgent findAgent(String id) {
        return agents.get(id);
    }

    /// Calls [DiskAgent#forgetClosedDisks] for all agents, before a stop closes their other disks.
    public void forgetClosedDisks() {
        agents.values().forEach(DiskAgent::forgetClosedDisks);
    }

    /// Closes all agents, after their disks.
    public void closeAgents() {
        agents.values().forEach(DiskAgent::close);
    }

    /// Sets the limits of a throttle group, creating the group if necessary.
    public void limit(String id, Limits limits) {
        ThrottleGroup group = throttleGroups.computeIfAbsent(id, _ -> new ThrottleGroup(Limits.NONE));
        group.limit(limits);
    }

    /// The TLS credentials of this name.
    ///
    /// @throws IllegalArgumentException if there are none
    public TlsCredentials credentials(String id) {
        TlsCredentials found = findCredentials(id);
        if (found == null) {
            throw new IllegalArgumentException(
                    "there are no TLS credentials '%s': add --object tls-creds-x509,id=%s,dir=..."
                            .formatted(id, ShellWords.quoted(id)));
        }
        return found;
    }

    /// The authorization of this name.
    ///
    /// @throws IllegalArgumentException if there is none
    public TlsAuthorization authorization(String id) {
        TlsAuthorization found = authorizations.get(id);
        if (found == null) {
            throw new IllegalArgumentException(
                    "there is no authorization '%s': add --object authz-simple,id=%s,identity=..."
                            .formatted(id, ShellWords.quoted(id)));
        }
        return found;
    }

    /// The password of this name, or null.
    public byte @Nullable [] findSecret(String id) {
        Secret found = secrets.get(id);
        return found == null ? null : found.bytes();
    }

    /// The secret of this name.
    ///
    /// @throws IllegalArgumentException if there is none
    Secret secret(String id) {
        Secret found = secrets.get(id);
        if (found == null) {
            throw new IllegalArgumentException(
                    "there is no secret '%s': define it first with --object secret,id=%s,file=..."
                            .formatted(id, ShellWords.quoted(id)));
        }
        return found;
    }

    /// Whether there is an object of this name.
    public boolean has(String id) {
        return definitions.containsKey(id);
    }

    /// Returns the types of all objects, by ID.
    public Map<String, ObjectType> types() {
        Map<String, ObjectType> types = new TreeMap<>();
        definitions.forEach((id, definition) -> types.put(id, ObjectType.of(type(definition))));
        return types;
    }

    /// Returns the current value of an object's property, or null if it was not set.
    public @Nullable Option property(String id, String name) {
        DiskAgent agent = agents.get(id);
        if (agent != null && name.equals("status")) {
            return agent.status();
        }
        ThrottleGroup group = throttleGroups.get(id);
        if (group == null) {
            return definitions.getOrDefault(id, Options.EMPTY).find(name);
        }
        Map<String, Option> limits = new TreeMap<>();
        ThrottleLimits.of(group.limits()).forEach((limit, value) -> limits.put(limit, new Option.Whole(value)));
        return name.equals("limits") ? new Options(limits) : limits.get(name.substring(2));
    }

    /// Changes a property of an existing object. Only properties without effect and the limits of a
    /// throttle group can change; limits that are not given keep their values.
    ///
    /// @throws IllegalArgumentException if the property cannot be changed
    public void change(String id, String property, Option value) throws BlockException {
        Options definition = definitions.getOrDefault(id, Options.EMPTY);
        ThrottleGroup group = throttleGroups.get(id);
        if (group != null && property.equals("limits")) {
            if (!(value instanceof Options changed) || !(property(id, property) instanceof Options present)) {
                throw new IllegalArgumentException("Invalid parameter type for 'limits', expected: object");
            }
            Map<String, Option> limits = new TreeMap<>(present.values());
            limits.putAll(changed.values());
            OptionReader options = new OptionReader("the object '%s'".formatted(id), new Options(limits));
            Limits read = ThrottleOpener.limits(options, "");
            options.finish();
            group.limit(read);
        } else if (type(definition).equals(ObjectType.IOTHREAD.label())) {
            definitions.put(id, definition.without(property).with(property, value));
        } else {
            throw new IllegalArgumentException("Property cannot be set after initialization");
        }
    }

    private static String type(Options definition) {
        return definition.find(TYPE) instanceof Text(String text) ? text : "";
    }

    /// Removes an object. Users that have already looked it up keep it.
    public void remove(String id) {
        definitions.remove(id);
        credentials.remove(id);
        authorizations.remove(id);
        throttleGroups.remove(id);
        secrets.remove(id);
        DiskAgent agent = agents.remove(id);
        if (agent != null) {
            agent.forgetClosedDisks();
            agent.close();
        }
    }

    /// Adds an object from `qom-type`, `id` and its properties.
    ///
    /// @throws BlockException if the definition is invalid
    public void add(Options tree) throws BlockException {
        String type = type(tree);
        OptionReader options = new OptionReader("the object '%s'".formatted(type), tree);
        String _ = options.text(TYPE);
        String id = options.text("id");
        if (has(id)) {
            throw options.invalid("the object ID '%s' is already in use".formatted(id));
        }
        try {
            define(ObjectType.of(type), id, options);
        } catch (IllegalArgumentException e) {
            throw options.invalid(String.valueOf(e.getMessage()));
        }
        options.finish();
        definitions.put(id, tree);
    }

    private void define(ObjectType type, String id, OptionReader options) throws BlockException {
        switch (type) {
            case TLS_CREDS_X509 -> credentials.put(id, x509(options));
            case TLS_CREDS_PSK -> credentials.put(id, psk(options));
            case AUTHZ_SIMPLE -> authorizations.put(id, TlsAuthorization.only(options.text("identity")));
            case AUTHZ_LIST -> authorizations.put(id, list(options));
            case AUTHZ_LIST_FILE -> authorizations.put(id, listFile(options));
            case THROTTLE_GROUP -> throttleGroups.put(id, throttleGroup(options));
            case REPAGENT -> agents.put(id, maker.start(options, this::credentials));
            case SECRET -> secrets.put(id, Secret.read(options, this::secret));
            case IOTHREAD -> checkIothread(options);
        }
    }

    /// Validates the properties of an `iothread`, which has no effect.
    private static void checkIothread(OptionReader options) throws BlockException {
        for (String tuning : List.of(
                "poll-max-ns", "poll-grow", "poll-shrink", "aio-max-batch", "thread-pool-min", "thread-pool-max")) {
            long _ = options.number(tuning, 0, Long.MAX_VALUE, 0);
        }
    }

    /// Accepts the limits with or without the `x-` prefix of QEMU's command line.
    private static ThrottleGroup throttleGroup(OptionReader options) throws BlockException {
        Limits limits = options.has("limits")
                ? ThrottleOpener.limits(options.group("limits"), "")
                : ThrottleOpener.limits(options, "x-");
        return new ThrottleGroup(limits);
    }

    private TlsCredentials x509(OptionReader options) throws BlockException {
        Endpoint endpoint = options.choice("endpoint", Endpoint.class, Endpoint.CLIENT);
        boolean verify = options.bool("verify-peer", true);
        boolean sanityCheck = options.bool("sanity-check", true);
        checkPriority(options);
        String password = options.textOrNull("passwordid");
        return TlsCredentials.x509(
                Path.of(options.text("dir")),
                endpoint,
                verify,
                password == null ? null : secret(password).text().toCharArray(),
                sanityCheck);
    }

    private static TlsCredentials psk(OptionReader options) throws BlockException {
        Endpoint endpoint = options.choice("endpoint", Endpoint.class, Endpoint.CLIENT);
        String user = options.textOrNull("username");
        checkPriority(options);
        return TlsCredentials.psk(
                Path.of(options.text("dir")), endpoint, user == null ? TlsCredentials.PSK_USERNAME_DEFAULT : user);
    }

    private static TlsAuthorization list(OptionReader options) throws BlockException {
        Policy otherwise = options.choice("policy", Policy.class, Policy.DENY);
        List<Rule> rules = new ArrayList<>();
        for (OptionReader rule : options.groups("rules")) {
            rules.add(new Rule(
                    rule.text("match"),
                    rule.choice("policy", Policy.class, Policy.DENY) == Policy.ALLOW,
                    rule.choice("format", Format.class, Format.EXACT) == Format.GLOB));
        }
        return TlsAuthorization.list(rules, otherwise == Policy.ALLOW);
    }

    /// Reads an authorization list from a JSON file. Changes to the file apply to later clients.
    private static TlsAuthorization listFile(OptionReader options) throws BlockException {
        Path file = Path.of(options.text("filename"));
        boolean refresh = options.bool("refresh", true);
        ReloadedFiles<TlsAuthorization> list = new ReloadedFiles<>(List.of(file), () -> readList(file));
        try {
            TlsAuthorization first = list.current();
            return refresh ? new ListFile(list) : first;
        } catch (IOException e) {
            throw options.invalid(String.valueOf(e.getMessage()));
        }
    }

    private record ListFile(ReloadedFiles<TlsAuthorization> list) implements TlsAuthorization {
        @Override
        public boolean allows(String identity) {
            return current().allows(identity);
        }

        @Override
        public TlsAuthorization current() {
            try {
                return list.current();
            } catch (IOException e) {
                throw new IllegalStateException("it was read before", e);
            }
        }
    }

    private static TlsAuthorization readList(Path file) throws IOException {
        String text = TextFile.read(file).text();
        try {
            OptionReader options = new OptionReader(file.toString(), JsonOptions.of(Json.parse(text)));
            TlsAuthorization read = list(options);
            options.finish();
            return read;
        } catch (IllegalArgumentException | IOException e) {
            String line = e.getCause() instanceof JacksonException json && json.getLocation() != null
                    ? ", line " + json.getLocation().getLineNr()
                    : "";
            String reason = String.valueOf(e.getMessage()).replaceFirst(" \\((?:start marker|for \\w+ starting).*", "");
            throw new IOException("%s%s: invalid authorization list: %s".formatted(file, line, reason), e);
        }
    }

    /// Rejects a GnuTLS priority string that asks for other than the fixed TLS settings.
    private static void checkPriority(OptionReader options) throws BlockException {
        String priority = options.textOrNull("priority");
        if (priority != null && !USUAL_PRIORITIES.contains(priority)) {
            throw options.invalid(("priority=%s is not supported: only TLS 1.3 and 1.2 with authenticated ciphers are "
                            + "offered. Omit it or write NORMAL")
                    .formatted(priority));
        }
    }
}
