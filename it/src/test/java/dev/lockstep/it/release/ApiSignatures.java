package dev.lockstep.it.release;

import static java.util.stream.Collectors.joining;

import java.lang.reflect.Constructor;
import java.lang.reflect.Executable;
import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Type;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Stream;

/// Describes the listed types and members as lines of text. A program keeps compiling and linking for as long as the
/// lines that it relies on stay the same, and no line with [#REQUIRES] is added.
final class ApiSignatures {
    /// Marks a member that each implementation of an interface, or each use of an annotation, must supply.
    static final String REQUIRES = " requires ";

    private ApiSignatures() {}

    /// @param names `TYPE` or `TYPE#MEMBER`. A member stands for all of its overloads
    /// @throws ClassNotFoundException if a type does not exist
    static Set<String> of(List<String> names) throws ClassNotFoundException {
        Set<String> lines = new TreeSet<>();
        for (String name : names) {
            String[] parts = name.split("#", 2);
            Class<?> type = Class.forName(parts[0], false, ApiSignatures.class.getClassLoader());
            Stream<String> found = parts.length == 1 ? describe(type, names) : describeMember(type, parts[1]);
            found.forEach(it -> lines.add(name + it));
        }
        return lines;
    }

    private static Stream<String> describe(Class<?> type, List<String> names) {
        if (!Modifier.isPublic(type.getModifiers())) {
            return Stream.empty();
        }
        Stream<String> parents = withParents(type)
                .map(Class::getName)
                .filter(it -> it.startsWith("java.") || names.contains(it))
                .map(it -> " is " + it);
        Stream<String> constants =
                Stream.of(type.getFields()).filter(Field::isEnumConstant).map(it -> " has " + it.getName());
        Stream<String> required = Stream.of(type.getMethods())
                .filter(it -> type.isInterface() && !type.isSealed())
                .filter(it -> Modifier.isAbstract(it.getModifiers()) && it.getDefaultValue() == null)
                .map(it -> REQUIRES + it.getName() + signature(it));
        return Stream.of(parents, constants, required).flatMap(it -> it);
    }

    private static Stream<Class<?>> withParents(Class<?> type) {
        Stream<Class<?>> parents =
                Stream.concat(Stream.<Class<?>>ofNullable(type.getSuperclass()), Stream.of(type.getInterfaces()));
        return Stream.concat(Stream.of(type), parents.flatMap(ApiSignatures::withParents));
    }

    /// Includes inherited members. A constructor has the simple name of its type.
    private static Stream<String> describeMember(Class<?> type, String name) {
        Stream<Constructor<?>> constructors =
                Stream.of(type.getConstructors()).filter(_ -> name.equals(type.getSimpleName()));
        Stream<Method> methods =
                Stream.of(type.getMethods()).filter(it -> it.getName().equals(name));
        Stream<String> fields = Stream.of(type.getFields())
                .filter(it -> it.getName().equals(name))
                .map(it -> " " + it.getGenericType().getTypeName());
        return Stream.concat(
                Stream.concat(constructors, methods)
                        .filter(it -> !it.isSynthetic() && !it.isAnnotationPresent(Deprecated.class))
                        .map(ApiSignatures::signature),
                fields);
    }

    private static String signature(Executable member) {
        StringBuilder text = new StringBuilder("(" + typeNames(member.getGenericParameterTypes()) + ")");
        if (member instanceof Method method) {
            text.append(Modifier.isStatic(method.getModifiers()) ? " static " : " ")
                    .append(method.getGenericReturnType().getTypeName());
        }
        if (member.getExceptionTypes().length > 0) {
            text.append(" throws ").append(typeNames(member.getExceptionTypes()));
        }
        return text.toString();
    }

    private static String typeNames(Type[] types) {
        return Stream.of(types).map(Type::getTypeName).collect(joining(", "));
    }
}
