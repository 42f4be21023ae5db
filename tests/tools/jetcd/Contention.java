import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.Election;
import io.etcd.jetcd.election.LeaderResponse;
import io.etcd.jetcd.election.NoLeaderException;
import io.etcd.jetcd.election.NotLeaderException;
import io.etcd.jetcd.options.GetOption;
import java.io.File;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;

/**
 * Contends for a lock and in an election with jetcd. Each of three clients has its own URL. With
 * TLS, CA_FILE names the certificate of the authority.
 */
public class Contention {
  static final int TIMEOUT_S = 60;
  static final int ROUNDS = 10;

  public static void main(String[] urls) {
    // The threads of the clients would keep the process alive.
    try {
      var clients = new ArrayList<Client>();
      for (var url : urls) {
        var builder = Client.builder().endpoints(url);
        var authority = System.getenv("CA_FILE");
        if (authority != null) {
          builder.sslContext(context -> context.trustManager(new File(authority)));
          builder.authority("localhost");
        }
        clients.add(builder.build());
      }
      aLockProtectsACounter(clients);
      aRevokedLeaseReleasesTheLock(clients.get(0), clients.get(1));
      candidatesLeadInOrder(clients.get(0), clients.get(1), clients.get(2));
      System.exit(0);
    } catch (Throwable error) {
      error.printStackTrace();
      System.exit(1);
    }
  }

  static void aLockProtectsACounter(List<Client> clients) throws Exception {
    var counter = bytes("counter");
    await(clients.get(0).getKVClient().put(counter, bytes("")));
    var tasks = new ArrayList<Callable<Void>>();
    for (var client : clients) {
      tasks.add(
          () -> {
            long lease = grant(client);
            for (int round = 0; round < ROUNDS; round++) {
              var key = await(client.getLockClient().lock(bytes("counting"), lease)).getKey();
              await(client.getKVClient().put(counter, value(client, counter).concat(bytes("x"))));
              await(client.getLockClient().unlock(key));
            }
            return null;
          });
    }
    for (var task : Executors.newCachedThreadPool().invokeAll(tasks)) {
      task.get();
    }
    expect(value(clients.get(0), counter).size(), ROUNDS * clients.size());
  }

  static void aRevokedLeaseReleasesTheLock(Client holder, Client waiter) throws Exception {
    long held = grant(holder);
    long waiting = grant(waiter);
    await(holder.getLockClient().lock(bytes("job"), held));
    var call = waiter.getLockClient().lock(bytes("job"), waiting);
    awaitTwoKeys(waiter, "job/");
    expect(call.isDone(), false);
    await(holder.getLeaseClient().revoke(held));
    expect(await(call).getKey(), bytes("job/" + Long.toHexString(waiting)));
  }

  static void candidatesLeadInOrder(Client first, Client second, Client third) throws Exception {
    var office = bytes("office");
    var election = first.getElectionClient();
    var observer = third.getElectionClient();
    // jetcd derives its exceptions from the texts of the errors.
    expect(failure(observer.leader(office)), NoLeaderException.class);

    var leader = await(election.campaign(office, grant(first), bytes("first"))).getLeader();
    var observed = new Observed();
    observer.observe(office, observed);
    expect(observed.next(), bytes("first"));

    var campaign = second.getElectionClient().campaign(office, grant(second), bytes("second"));
    awaitTwoKeys(second, "office/");
    await(election.proclaim(leader, bytes("still first")));
    expect(observed.next(), bytes("still first"));
    expect(campaign.isDone(), false);

    await(election.resign(leader));
    var successor = await(campaign).getLeader();
    expect(observed.next(), bytes("second"));
    expect(await(observer.leader(office)).getKv().getKey(), successor.getKey());
    expect(failure(election.proclaim(leader, bytes("too late"))), NotLeaderException.class);
  }

  /** The values of the leaders, and then the end of the stream. */
  static class Observed implements Election.Listener {
    final LinkedBlockingQueue<Object> queue = new LinkedBlockingQueue<>();

    Object next() throws InterruptedException {
      return queue.poll(TIMEOUT_S, SECONDS);
    }

    @Override
    public void onNext(LeaderResponse response) {
      queue.add(response.getKv().getValue());
    }

    @Override
    public void onError(Throwable error) {
      queue.add(error);
    }

    @Override
    public void onCompleted() {
      queue.add("the end of the stream");
    }
  }

  /** The lease outlasts any run, so it is not kept alive. */
  static long grant(Client client) throws Exception {
    return await(client.getLeaseClient().grant(600)).getID();
  }

  static ByteSequence value(Client client, ByteSequence key) throws Exception {
    return await(client.getKVClient().get(key)).getKvs().get(0).getValue();
  }

  static void awaitTwoKeys(Client client, String prefix) throws Exception {
    var option = GetOption.builder().isPrefix(true).build();
    long start = System.nanoTime();
    while (await(client.getKVClient().get(bytes(prefix), option)).getCount() != 2) {
      if (System.nanoTime() - start > SECONDS.toNanos(TIMEOUT_S)) {
        throw new AssertionError(prefix + " does not have two keys");
      }
      Thread.sleep(20);
    }
  }

  static Class<?> failure(Future<?> call) throws Exception {
    try {
      throw new AssertionError("expected an error, got " + await(call));
    } catch (ExecutionException error) {
      return error.getCause().getClass();
    }
  }

  static <T> T await(Future<T> call) throws Exception {
    return call.get(TIMEOUT_S, SECONDS);
  }

  static ByteSequence bytes(String text) {
    return ByteSequence.from(text, UTF_8);
  }

  static void expect(Object actual, Object expected) {
    if (!expected.equals(actual)) {
      throw new AssertionError("expected " + expected + ", got " + actual);
    }
  }
}
