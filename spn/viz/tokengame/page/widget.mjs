
// --- in a notebook ------------------------------------------------------------------------------------------------------------------

/** Entry point for anywidget. Requests go to the notebook kernel. */
export default {
  render({ model, el }) {
    const waiting = new Map();
    let last = 0;
    model.on("msg:custom", ({ id, response }) => {
      if (waiting.has(id)) waiting.get(id)(response);
      waiting.delete(id);
    });
    const send = (request) => new Promise((done) => {
      last += 1;
      waiting.set(last, done);
      model.send({ id: last, request });
    });
    play(el.appendChild(document.createElement("div")), model.get("data"), send);
  },
};
