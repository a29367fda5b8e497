
// --- in a notebook ------------------------------------------------------------------------------------------------------------------

/** What anywidget calls: the kernel answers the requests. */
export default {
  render({ model, el }) {
    const waiting = new Map();
    let last = 0;
    model.on("msg:custom", ({ id, answer }) => {
      if (waiting.has(id)) waiting.get(id)(answer);
      waiting.delete(id);
    });
    const ask = (request) => new Promise((done) => {
      last += 1;
      waiting.set(last, done);
      model.send({ id: last, request });
    });
    play(el.appendChild(document.createElement("div")), model.get("data"), ask);
  },
};
