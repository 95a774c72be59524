package dev.lockstep.it.release;

import com.sun.source.tree.ClassTree;
import com.sun.source.tree.CompilationUnitTree;
import com.sun.source.tree.MethodTree;
import com.sun.source.tree.Tree;
import com.sun.source.tree.VariableTree;
import com.sun.source.util.JavacTask;
import com.sun.source.util.SourcePositions;
import com.sun.source.util.TreePath;
import com.sun.source.util.Trees;
import java.io.IOException;
import java.lang.classfile.ClassModel;
import java.lang.classfile.FieldModel;
import java.lang.classfile.MethodModel;
import java.lang.classfile.instruction.LineNumber;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.HashSet;
import java.util.Set;
import java.util.stream.LongStream;
import javax.tools.JavaCompiler;
import javax.tools.StandardJavaFileManager;
import javax.tools.ToolProvider;

/// The members and nested types of one source file whose Javadoc has the tag `@hidden`.
///
/// @param names the nested types as `Outer$Inner`, and the fields as `Outer#field`
/// @param lines the source lines of the methods and constructors, which tell overloads apart
record HiddenMembers(Set<String> names, Set<Long> lines) {
    static final HiddenMembers NONE = new HiddenMembers(Set.of(), Set.of());

    static HiddenMembers parse(Path source) throws IOException {
        HiddenMembers found = new HiddenMembers(new HashSet<>(), new HashSet<>());
        JavaCompiler compiler = ToolProvider.getSystemJavaCompiler();
        try (StandardJavaFileManager files = compiler.getStandardFileManager(null, null, StandardCharsets.UTF_8)) {
            JavacTask task =
                    (JavacTask) compiler.getTask(null, files, null, null, null, files.getJavaFileObjects(source));
            for (CompilationUnitTree unit : task.parse()) {
                for (Tree declaration : unit.getTypeDecls()) {
                    if (declaration instanceof ClassTree type) {
                        TreePath path = new TreePath(new TreePath(unit), type);
                        found.addMembers(
                                Trees.instance(task), path, type.getSimpleName().toString());
                    }
                }
            }
        }
        return found;
    }

    private void addMembers(Trees trees, TreePath type, String name) {
        CompilationUnitTree unit = type.getCompilationUnit();
        SourcePositions positions = trees.getSourcePositions();
        for (Tree member : ((ClassTree) type.getLeaf()).getMembers()) {
            TreePath path = new TreePath(type, member);
            boolean isHidden = String.valueOf(trees.getDocComment(path)).contains("@hidden");
            switch (member) {
                case ClassTree nested when isHidden -> names.add(name + "$" + nested.getSimpleName());
                case ClassTree nested -> addMembers(trees, path, name + "$" + nested.getSimpleName());
                case VariableTree field when isHidden -> names.add(name + "#" + field.getName());
                case MethodTree _
                when isHidden ->
                    LongStream.rangeClosed(
                                    unit.getLineMap().getLineNumber(positions.getStartPosition(unit, member)),
                                    unit.getLineMap().getLineNumber(positions.getEndPosition(unit, member)))
                            .forEach(lines::add);
                default -> {}
            }
        }
    }

    /// Whether the type with this internal name is hidden.
    boolean hasType(String name) {
        return names.contains(withoutPackage(name));
    }

    boolean has(ClassModel type, FieldModel field) {
        return names.contains(withoutPackage(type.thisClass().asInternalName()) + "#" + field.fieldName());
    }

    /// Whether a method is hidden. An abstract method never is, because a program's subclass must implement it.
    boolean has(MethodModel method) {
        return method.code().stream()
                .flatMap(code -> code.elementStream())
                .anyMatch(element -> element instanceof LineNumber number && lines.contains((long) number.line()));
    }

    private static String withoutPackage(String name) {
        return name.substring(name.lastIndexOf('/') + 1);
    }
}
