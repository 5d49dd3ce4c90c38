package tercet.client;

import java.io.File;
import java.io.IOException;
import java.lang.reflect.Executable;
import java.lang.reflect.Field;
import java.lang.reflect.Member;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Type;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.stream.Collectors;

/**
 * Lists what other packages can use of the client or the Flink source, as lines of {@code subject: fact fact ...}.
 * node/tests/fixtures/record runs it for a release. CompatTest and the stage {@code flink} compare today's items with such lists.
 */
final class PublicItems {
  private PublicItems() {}

  /** {@code CLASSES PACKAGE} prints the items. {@code CLASSES PACKAGE FIXTURES LIST} fails if one of a release's list is lost. */
  public static void main(String[] args) throws ClassNotFoundException, IOException {
    Map<String, Set<String>> today = of(new File(args[0]), args[1]);
    if (args.length == 2) {
      today.forEach((subject, facts) -> System.out.println((subject + ": " + String.join(" ", facts)).trim()));
      return;
    }
    List<String> lost = lost(today, Paths.get(args[2]), args[3]);
    lost.forEach(System.err::println);
    System.exit(lost.isEmpty() ? 0 : 1);
  }

  /** What the releases' lists of this name have and today's items lack. */
  static List<String> lost(Map<String, Set<String>> today, Path fixtures, String name) throws IOException {
    List<String> recorded = new ArrayList<>();
    for (String release : Files.readAllLines(fixtures.resolve("releases.txt"))) {
      Path list = fixtures.resolve(release).resolve(name);
      if (Files.exists(list)) {
        recorded.addAll(Files.readAllLines(list));
      }
    }
    if (recorded.isEmpty()) {
      throw new IOException("no release has the list " + name);
    }
    List<String> lost = new ArrayList<>();
    for (String line : recorded) {
      String[] parts = line.split(": ", 2);
      Set<String> facts = today.get(parts[0]);
      if (facts == null || !facts.containsAll(Arrays.asList(parts[1].split(" ")))) {
        lost.add(line + (facts == null ? " is gone" : " is now " + facts));
      }
    }
    return lost;
  }

  /** The items of a package in a folder of classes, which must be on the class path. */
  static Map<String, Set<String>> of(File classes, String name) throws ClassNotFoundException {
    Map<String, Set<String>> items = new TreeMap<>();
    for (String file : new File(classes, name.replace('.', '/')).list((folder, child) -> child.endsWith(".class"))) {
      Class<?> type = Class.forName(name + "." + file.substring(0, file.lastIndexOf('.')), false, PublicItems.class.getClassLoader());
      if (isVisible(type)) {
        items.put(type.getName(), factsOf(type));
        // Members count where callers find them, also if they are inherited.
        List<Member> members = new ArrayList<>(Arrays.asList(type.getDeclaredConstructors()));
        for (Class<?> owner = type; owner != null && isOurs(owner); owner = owner.getSuperclass()) {
          members.addAll(Arrays.asList(owner.getDeclaredFields()));
          members.addAll(Arrays.asList(owner.getDeclaredMethods()));
        }
        for (Member member : members) {
          if (isVisible(member.getModifiers()) && !member.isSynthetic()) {
            items.putIfAbsent(type.getName() + nameOf(member), factsOf(member));
          }
        }
      }
    }
    return items;
  }

  private static boolean isOurs(Class<?> type) {
    return type.getName().startsWith("tercet.");
  }

  private static boolean isVisible(int modifiers) {
    return Modifier.isPublic(modifiers) || Modifier.isProtected(modifiers);
  }

  private static boolean isVisible(Class<?> type) {
    return isVisible(type.getModifiers()) && (type.getEnclosingClass() == null || isVisible(type.getEnclosingClass()));
  }

  private static String names(Type... types) {
    return Arrays.stream(types).map(Type::getTypeName).collect(Collectors.joining(",")).replace(" ", "");
  }

  private static String nameOf(Member member) {
    String name = member instanceof Field || member instanceof Method ? "." + member.getName() : "";
    return member instanceof Executable ? name + "(" + names(((Executable) member).getGenericParameterTypes()) + ")" : name;
  }

  /** Each fact is something that a caller may rely on, so that only a lost one breaks a program. */
  private static Set<String> factsOf(int modifiers) {
    Set<String> facts = new TreeSet<>();
    facts.add(Modifier.isStatic(modifiers) ? "static" : "not-static");
    if (Modifier.isPublic(modifiers)) {
      facts.add("public");
    }
    if (!Modifier.isFinal(modifiers)) {
      facts.add("not-final");
    }
    if (!Modifier.isAbstract(modifiers)) {
      facts.add("not-abstract");
    }
    return facts;
  }

  private static Set<String> factsOf(Class<?> type) {
    Set<String> facts = factsOf(type.getModifiers());
    for (Class<?> owner = type; owner != null; owner = owner.getSuperclass()) {
      if (owner != type && isVisible(owner)) {
        facts.add("is=" + owner.getName());
      }
      if (isOurs(owner)) {
        Arrays.stream(owner.getGenericInterfaces()).forEach(implemented -> facts.add("is=" + names(implemented)));
      }
    }
    if (type.isInterface()) {
      // One more would break those who implement it.
      facts.add("abstract-methods=" + Arrays.stream(type.getMethods()).filter(one -> Modifier.isAbstract(one.getModifiers())).count());
    }
    return facts;
  }

  private static Set<String> factsOf(Member member) {
    Set<String> facts = factsOf(member.getModifiers());
    if (member instanceof Field) {
      facts.add("type=" + names(((Field) member).getGenericType()));
      return facts;
    }
    Executable callable = (Executable) member;
    // Callers break with one checked exception more, and with one less.
    facts.add("throws=" + names(callable.getGenericExceptionTypes()));
    if (callable.isVarArgs()) {
      facts.add("varargs");
    }
    if (callable instanceof Method) {
      facts.add("returns=" + names(((Method) callable).getGenericReturnType()));
    }
    return facts;
  }
}
