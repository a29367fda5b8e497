// An ordinary event simulator of nets/mg3.spn or nets/series.spn: PROGRAM mg3|series SEED PRECISION.
// It runs until the 95 % interval of the mean response time, from 64 to 127 batches, is that precise.
// It prints the mean, the half-width and the jobs.
#include <cmath>
#include <cstdio>
#include <queue>
#include <random>
#include <string>
#include <vector>
using namespace std;

static lognormal_distribution<> lognormal(double mean, double cv) {
  double variance = log(1 + cv * cv);
  return lognormal_distribution<>(log(mean) - variance / 2, sqrt(variance));
}

int main(int, char** argv) {
  bool mg3 = string(argv[1]) == "mg3";
  mt19937_64 rng(stoi(argv[2]));
  double precision = stod(argv[3]);
  exponential_distribution<> poisson(2.55), third(1 / 0.7);
  gamma_distribution<> gap(1 / 0.64, 0.64);
  uniform_real_distribution<> second(0.3, 1.5);
  auto first = mg3 ? lognormal(1, 1) : lognormal(0.8, 0.5);
  int last = mg3 ? 0 : 2, servers = mg3 ? 3 : 1, at[3] = {}, inside = 0;

  // An event is a time and a station, which is -1 for an arrival.
  priority_queue<pair<double, int>, vector<pair<double, int>>, greater<>> events;
  double now = 0, area = 0;
  auto start = [&](int s) {
    events.push({now + (s == 0 ? first(rng) : s == 1 ? second(rng) : third(rng)), s});
  };
  events.push({0, -1});
  vector<double> means;
  for (long jobs = 0, batch = 1000, done = 0;;) {
    auto [time, s] = events.top();
    events.pop();
    area += inside * (time - now);
    now = time;
    if (s < 0) {
      inside++;
      events.push({now + (mg3 ? poisson(rng) : gap(rng)), -1});
    } else if (at[s]-- > servers) {
      start(s);
    }
    if (s < last) {
      if (at[s + 1]++ < servers) start(s + 1);
      continue;
    }
    inside--;
    jobs++;
    if (++done < batch) continue;
    means.push_back(area / batch);
    area = done = 0;
    if (means.size() == 128) {
      for (int k = 0; k < 64; k++) means[k] = (means[2 * k] + means[2 * k + 1]) / 2;
      means.resize(64);
      batch *= 2;
    }
    double n = means.size(), sum = 0, squares = 0;
    for (double m : means) sum += m, squares += m * m;
    double half_width = 2 * sqrt((squares - sum * sum / n) / (n - 1) / n);
    if (n >= 64 && half_width < precision * sum / n) {
      printf("%g %g %ld\n", sum / n, half_width, jobs);
      return 0;
    }
  }
}
